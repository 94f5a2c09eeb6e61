package evm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// ErrNoLog is returned when a provider's response lacks a log that should exist. This is not evidence of a divergence:
// a node that is lagging or has pruned its logs simply returns an empty list.
var ErrNoLog = errors.New("the provider did not return the expected logs")

const maxEvents = 256 // per eth_getLogs request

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
		return p.history(ctx, c.config.Contract, id, final)
	})
}

func (p *provider) history(ctx context.Context, bridge ethsig.Address, id, block uint64) (History, error) {
	w, err := p.callView(ctx, bridge, contract.EncodeHistoryUpTo(id), ethwire.Quantity(block), 3)
	h := History{Block: block, Time: w.Uint(0), Events: w.Uint(1), Hash: w.Word(2)}
	if err == nil && (h.Events > id || h.Events == 0 && id > 0) { // the deployment itself emits event 1
		err = errors.New("eth_call: malformed result: event count out of range")
	}
	return h, checkDecoded(w, err)
}

// Events returns the final events with ids after+1, after+2 and so on, up to limit events and never more than 256. An
// empty result is not an error. Blocks before start are not searched. Events returns [ErrNoLog] if the contract's
// event counter includes an event whose log the provider does not return.
//
// The search may outlast ctx if the provider limits its requests. The next call then continues it.
func (c *Client) Events(ctx context.Context, after, start uint64, limit int) ([]ledger.Event, error) {
	final, err := query(ctx, c, func(p *provider) (uint64, error) { return p.finalBlock(ctx, c.finality) })
	if err != nil || final < start {
		return nil, err
	}
	return c.events(ctx, finalReader, after, start, final, limit)
}

// EventsUntil is like [Client.Events], but reads up to block end, whether or not that block is final.
func (c *Client) EventsUntil(ctx context.Context, after, start, end uint64, limit int) ([]ledger.Event, error) {
	return c.events(ctx, latestReader, after, start, end, limit)
}

// reader distinguishes the callers of a client that are at different points of the contract's history.
type reader int

const (
	finalReader reader = iota
	latestReader
	readers
)

func (c *Client) events(ctx context.Context, r reader, after, start, end uint64, limit int) ([]ledger.Event, error) {
	return query(ctx, c, func(p *provider) ([]ledger.Event, error) {
		q := eventQuery{contract: c.config.Contract, after: after, start: start, end: end}
		last, err := p.history(ctx, q.contract, math.MaxUint64, end)
		if err != nil || last.Events <= after {
			return nil, err
		}
		q.total, q.last = last.Events, min(last.Events, after+uint64(min(limit, maxEvents)))
		if q.last < q.total {
			if last, err = p.history(ctx, q.contract, q.last, end); err != nil {
				return nil, err
			}
		}
		known, err := p.history(ctx, q.contract, after, end)
		if err != nil {
			return nil, err
		}
		search := cmp.Or(p.searches[r].Swap(nil), &eventSearch{})
		defer p.searches[r].Store(search)
		return search.verifiedEvents(ctx, p, q, known, last)
	})
}

// verifiedEvents returns the events for q, which must lead from one history to the other. If they do not, it discards
// the search. A reorg may have outdated what an earlier call has found, so it then searches once more.
func (s *eventSearch) verifiedEvents(ctx context.Context, p *provider, q eventQuery, from, to History,
) ([]ledger.Event, error) {
	for {
		fresh := s.scan == nil
		logs, err := s.find(ctx, p, q)
		if err == nil {
			var events []ledger.Event
			if events, err = decodeEvents(logs, from, to); err == nil {
				return events, nil
			}
		} else if !errors.Is(err, ErrNoLog) {
			return nil, err
		}
		if *s = (eventSearch{}); fresh {
			return nil, err
		}
	}
}

// decodeEvents decodes logs into events, and verifies that applying them to the running hash from.Hash yields to.Hash.
func decodeEvents(logs []ethwire.Log, from, to History) (events []ledger.Event, err error) {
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
