package evm

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// ErrNoLog is returned when a provider does not return an expected log. That proves nothing: a node that lags or has
// pruned its logs answers with an empty list.
var ErrNoLog = errors.New("the provider does not return the log")

const (
	firstSpan = 2000 // blocks in the first request for logs
	maxSpan   = 100_000
	maxEvents = 256 // in one request for logs
)

// History is the beginning of a contract's events, as its state has it after a block.
type History struct {
	// Block is the number of the block, and Time its Unix time.
	Block, Time uint64
	// Hash is the running hash of the first so many Events.
	Events uint64
	Hash   [32]byte
}

// History returns the history up to an event in the newest final block. If that block does not have the event, the
// result has fewer events. start is the block of the contract's deployment.
func (c *Client) History(ctx context.Context, id, start uint64) (History, error) {
	return ask(ctx, c, func(p *provider) (History, error) {
		final, err := p.final(ctx, c.finality)
		if err != nil || final < start {
			return History{Block: final}, err
		}
		return c.history(ctx, p, id, final)
	})
}

func (c *Client) history(ctx context.Context, p *provider, id, block uint64) (History, error) {
	w, err := p.view(ctx, c.config.Contract, contract.HistoryUpTo(id), ethwire.Quantity(block), 3)
	h := History{Block: block, Time: w.Uint(0), Events: w.Uint(1), Hash: w.Word(2)}
	if err == nil && (h.Events > id || h.Events == 0 && id > 0) { // the deployment is event 1
		err = errors.New("eth_call: malformed result: an impossible number of events")
	}
	return h, checked(w, err)
}

// Events returns final events with the ids after+1, after+2, and so on, at most limit and at most 256. There may be
// none, which is no error. The search ends at block start. Events returns [ErrNoLog] if the contract counts an event
// that the provider does not return.
func (c *Client) Events(ctx context.Context, after, start uint64, limit int) ([]ledger.Event, error) {
	final, err := ask(ctx, c, func(p *provider) (uint64, error) { return p.final(ctx, c.finality) })
	if err != nil || final < start {
		return nil, err
	}
	return c.EventsUntil(ctx, after, start, final, limit)
}

// EventsUntil is [Client.Events] for the blocks up to end, final or not.
func (c *Client) EventsUntil(ctx context.Context, after, start, end uint64, limit int) ([]ledger.Event, error) {
	return ask(ctx, c, func(p *provider) ([]ledger.Event, error) {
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

// decodeEvents returns the events of logs, if they lead from one history to the other.
func decodeEvents(logs []ethwire.Log, from, to History) (events []ledger.Event, err error) {
	if uint64(len(logs)) < to.Events-from.Events {
		return nil, fmt.Errorf("%w of each event from %d to %d", ErrNoLog, from.Events+1, to.Events)
	}
	hash := from.Hash
	for i := range logs {
		e, _, err := contract.DecodeLog(&logs[i])
		if err != nil {
			return nil, err
		}
		hash = e.Extend(hash)
		events = append(events, e)
	}
	if hash != to.Hash {
		return nil, fmt.Errorf("the events %d to %d do not match the contract's history", from.Events+1, to.Events)
	}
	return events, nil
}

// logs returns logs of the blocks from..to in their order. It reads the newest blocks first, until it has enough logs.
// It reads fewer blocks at a time if the provider refuses long ranges, and remembers that.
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
			p.learnSpan(blocks, true)
			all = slices.Concat(logs, all)
			end -= blocks
			continue
		}
		// The range, the answer or the time was too long for this provider. Providers have no common error for that.
		var answer *rpcError
		tooLong := errors.As(err, &answer) || errors.Is(err, errTooLarge)
		if blocks > 1 && (tooLong || errors.Is(err, context.DeadlineExceeded)) {
			p.learnSpan(blocks, false)
		}
		if blocks == 1 || !tooLong || ctx.Err() != nil {
			return nil, err
		}
	}
	return all, nil
}

// learnSpan halves the span after a failure, and raises it after a success of that length.
func (p *provider) learnSpan(blocks uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !ok {
		p.span = blocks / 2
	} else if blocks == p.span {
		p.span = min(p.span+p.span/4+1, maxSpan)
	}
}

// checkLogs finds answers to another question.
func checkLogs(logs []ethwire.Log, address ethsig.Address, topics contract.Topics, from, to uint64) error {
	for i := range logs {
		at := uint64(logs[i].BlockNumber)
		if logs[i].Address != address || logs[i].Removed || at < from || at > to || !topics.Match(&logs[i]) {
			return errors.New("a log of another contract, block or topic")
		}
		from = at
	}
	return nil
}
