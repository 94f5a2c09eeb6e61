package evm

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// ErrNoLog is returned when a provider's response lacks a log that should exist. This is not evidence of a divergence:
// a node that is lagging or has pruned its logs simply returns an empty list.
var ErrNoLog = errors.New("the provider did not return the expected logs")

const (
	initialSpan = 2000 // initial block range of an eth_getLogs request
	maxSpan     = 100_000
	maxEvents   = 256 // per eth_getLogs request
)

// History summarizes a prefix of the contract's event sequence, as recorded in the contract's state at a given block.
type History struct {
	// Block is the block number, and Time is the block's Unix timestamp.
	Block, Time uint64
	// Events is the number of events in the prefix, and Hash is their running hash.
	Events uint64
	Hash   [32]byte
}

// History returns the contract's history up to event id, as of the latest final block. If that event is not final yet,
// the result covers fewer events. start is the block in which the contract was deployed.
func (c *Client) History(ctx context.Context, id, start uint64) (History, error) {
	return query(ctx, c, func(p *provider) (History, error) {
		final, err := p.finalBlock(ctx, c.finality)
		if err != nil || final < start {
			return History{Block: final}, err
		}
		return c.history(ctx, p, id, final)
	})
}

func (c *Client) history(ctx context.Context, p *provider, id, block uint64) (History, error) {
	w, err := p.callView(ctx, c.config.Contract, contract.EncodeHistoryUpTo(id), ethwire.Quantity(block), 3)
	h := History{Block: block, Time: w.Uint(0), Events: w.Uint(1), Hash: w.Word(2)}
	if err == nil && (h.Events > id || h.Events == 0 && id > 0) { // the deployment itself emits event 1
		err = errors.New("eth_call: malformed result: event count out of range")
	}
	return h, checkDecoded(w, err)
}

// Events returns the final events with ids after+1, after+2 and so on, up to limit events and never more than 256. An
// empty result is not an error. Blocks before start are not searched. Events returns [ErrNoLog] if the contract's
// event counter includes an event whose log the provider does not return.
func (c *Client) Events(ctx context.Context, after, start uint64, limit int) ([]ledger.Event, error) {
	final, err := query(ctx, c, func(p *provider) (uint64, error) { return p.finalBlock(ctx, c.finality) })
	if err != nil || final < start {
		return nil, err
	}
	return c.EventsUntil(ctx, after, start, final, limit)
}

// EventsUntil is like [Client.Events], but reads up to block end, whether or not that block is final.
func (c *Client) EventsUntil(ctx context.Context, after, start, end uint64, limit int) ([]ledger.Event, error) {
	return query(ctx, c, func(p *provider) ([]ledger.Event, error) {
		last, err := c.history(ctx, p, after+uint64(min(limit, maxEvents)), end)
		if err != nil || last.Events <= after {
			return nil, err
		}
		known, err := c.history(ctx, p, after, end)
		if err != nil {
			return nil, err
		}
		topics := contract.EventTopics(after+1, last.Events)
		logs, err := p.logs(ctx, c.config.Contract, topics, start, end, int(last.Events-after))
		if err != nil {
			return nil, err
		}
		return decodeEvents(logs, known, last)
	})
}

// decodeEvents decodes logs into events, and verifies that applying them to the running hash from.Hash yields to.Hash.
func decodeEvents(logs []ethwire.Log, from, to History) (events []ledger.Event, err error) {
	if uint64(len(logs)) < to.Events-from.Events {
		return nil, fmt.Errorf("%w for events %d to %d", ErrNoLog, from.Events+1, to.Events)
	}
	hash := from.Hash
	for i := range logs {
		e, _, err := contract.DecodeLog(&logs[i])
		if err != nil {
			return nil, err
		}
		hash = e.ExtendHash(hash)
		events = append(events, e)
	}
	if hash != to.Hash {
		return nil, fmt.Errorf("events %d to %d do not match the contract's running hash", from.Events+1, to.Events)
	}
	return events, nil
}

// logs returns the matching logs in blocks from through to, in chain order. It scans backwards from the latest block,
// and stops once it has enough logs. If the provider rejects a block range as too long, logs retries with a shorter
// range and remembers the new length.
func (p *provider) logs(ctx context.Context, address ethsig.Address, topics contract.Topics, from, to uint64,
	enough int,
) (all []ethwire.Log, err error) {
	for end := to + 1; from < end && len(all) < enough; {
		p.mu.Lock()
		blocks := min(end-from, p.span)
		p.mu.Unlock()
		var logs []ethwire.Log
		err := p.call(ctx, &logs, "eth_getLogs", map[string]any{
			"address": address, "topics": topics,
			"fromBlock": ethwire.Quantity(end - blocks), "toBlock": ethwire.Quantity(end - 1),
		})
		if err == nil {
			err = checkLogs(logs, address, topics, end-blocks, end-1)
		}
		if err == nil {
			p.adjustLogRange(blocks, true)
			all = slices.Concat(logs, all)
			end -= blocks
			continue
		}
		// Providers have no standard error for an oversized query. Assume that any RPC error, oversized response or
		// timeout means that the block range was too long.
		var resp *rpcError
		tooLong := errors.As(err, &resp) || errors.Is(err, errTooLarge)
		if blocks > 1 && (tooLong || errors.Is(err, context.DeadlineExceeded)) {
			p.adjustLogRange(blocks, false)
		}
		if blocks == 1 || !tooLong || ctx.Err() != nil {
			return nil, err
		}
	}
	return all, nil
}

// adjustLogRange adapts the block range of log requests. It halves the range after a failure, and grows it by a quarter
// after a full-length request succeeds.
func (p *provider) adjustLogRange(blocks uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !ok {
		p.span = blocks / 2
	} else if blocks == p.span {
		p.span = min(p.span+p.span/4+1, maxSpan)
	}
}

// checkLogs returns an error if the provider returned a log that does not match the filter, is out of order, or was
// removed by a reorg.
func checkLogs(logs []ethwire.Log, address ethsig.Address, topics contract.Topics, from, to uint64) error {
	for i := range logs {
		at := uint64(logs[i].BlockNumber)
		if logs[i].Address != address || logs[i].Removed || at < from || at > to || !topics.Match(&logs[i]) {
			return errors.New("the provider returned a log for the wrong contract, block or topic")
		}
		from = at
	}
	return nil
}
