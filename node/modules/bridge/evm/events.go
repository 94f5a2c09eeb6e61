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

var (
	// ErrNotFinal is returned by [Client.History] when the block is not final yet for this provider.
	ErrNotFinal = errors.New("the external block is not final yet")
	// ErrNotSeen is an [ErrNotFinal] for an event that the provider's newest block does not count either.
	ErrNotSeen = fmt.Errorf("%w, and the provider has not seen the event", ErrNotFinal)
	// ErrNoEvent is returned when the block of a known event does not have it. Then the external chain has replaced
	// final blocks, or the baton chain has executed an invented event, or the provider is wrong.
	ErrNoEvent = errors.New("the external chain does not have the event")
)

// errMissing is returned when the contract's count of events includes one that the provider does not return.
var errMissing = errors.New("the provider does not return event")

const (
	firstSpan = 2000 // blocks in the first request for logs
	maxSpan   = 100_000
	maxLag    = 10_000 // blocks by which a provider may be behind the final block of others
)

// quiet remembers that there is no event after this one up to a final block. It only saves work: if the block is wrong,
// the search begins again at the block of the last known event.
type quiet struct{ after, block uint64 }

// Events returns final events with the ids after+1, after+2, and so on, at most limit. after is the newest known event,
// 0 if there is none, and at is its block, or the block of the contract's deployment. There may be no new events, which
// is no error. Events returns [ErrNoEvent] if the known event is not in its block.
func (c *Client) Events(ctx context.Context, after, at uint64, limit int) (events []ledger.Event, err error) {
	err = c.try(ctx, func(p *provider) error {
		events, err = c.events(ctx, p, after, at, limit)
		return err
	})
	return events, err
}

func (c *Client) events(ctx context.Context, p *provider, after, at uint64, limit int) ([]ledger.Event, error) {
	final, err := p.final(ctx, c.finality)
	if err != nil {
		return nil, err
	}
	count, err := p.viewUint(ctx, c.config.Contract, "events")
	if err != nil {
		return nil, err
	}
	if count <= after {
		c.setQuiet(after, final)
		return nil, nil
	}
	history, err := c.history(ctx, p, after, at)
	if err != nil {
		return nil, err
	}
	if from := c.quietSince(after); from > at {
		events, err := c.search(ctx, p, sequence{last: after, history: history}, from, final, limit)
		if !errors.Is(err, errMissing) {
			return events, err
		}
	}
	return c.search(ctx, p, sequence{last: after, history: history}, at, final, limit)
}

func (c *Client) setQuiet(after, block uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.quiet = quiet{after, block}
}

func (c *Client) quietSince(after uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.quiet.after != after {
		return 0
	}
	return c.quiet.block
}

// search adds the events from block from on to the sequence. It returns errMissing if the next event is in no block,
// final or not.
func (c *Client) search(ctx context.Context, p *provider, s sequence, from, final uint64,
	limit int,
) ([]ledger.Event, error) {
	after := s.last
	if err := s.read(ctx, p, c.config.Contract, from, final, limit); err != nil {
		return nil, err
	}
	if len(s.events) > 0 {
		return s.events[:min(limit, len(s.events))], nil
	}
	// The event exists, so it must be in a later block.
	c.setQuiet(after, final)
	head, err := p.head(ctx, "latest")
	if err != nil {
		return nil, err
	}
	if err := s.read(ctx, p, c.config.Contract, max(from, final+1), head, 1); err != nil {
		return nil, err
	}
	if len(s.events) == 0 {
		c.setQuiet(after, 0)
		return nil, fmt.Errorf("%w %d", errMissing, after+1)
	}
	return nil, nil
}

// sequence collects events without a gap.
type sequence struct {
	last    uint64   // id of the newest event
	history [32]byte // after it
	events  []ledger.Event
}

// read adds the events in the blocks from..to. It ends early when the sequence has enough of them.
func (s *sequence) read(ctx context.Context, p *provider, address ethsig.Address, from, to uint64, enough int) error {
	for from <= to && len(s.events) < enough {
		logs, next, err := p.logs(ctx, address, from, to)
		if err != nil {
			return err
		}
		if err := s.add(logs); err != nil {
			return err
		}
		from = next
	}
	return nil
}

func (s *sequence) add(logs []ethwire.Log) error {
	for i := range logs {
		e, history, err := contract.DecodeLog(&logs[i])
		if err != nil {
			return err
		}
		if e.ID <= s.last {
			continue // in the block where the search begins
		}
		if e.ID != s.last+1 {
			return fmt.Errorf("%w %d, but %d", errMissing, s.last+1, e.ID)
		}
		if e.Extend(s.history) != history {
			return fmt.Errorf("event %d does not match the contract's history", e.ID)
		}
		s.last = e.ID
		s.history = history
		s.events = append(s.events, e)
	}
	return nil
}

// History returns the contract's running hash of all events up to this one, which is in block at. For event 0 it is
// zero. It returns [ErrNotFinal] or [ErrNoEvent] if there is no such final event.
func (c *Client) History(ctx context.Context, id, at uint64) (history [32]byte, err error) {
	err = c.try(ctx, func(p *provider) error {
		final, err := p.final(ctx, c.finality)
		if err != nil {
			return err
		}
		if at > final {
			return c.notFinal(ctx, p, id, at)
		}
		history, err = c.history(ctx, p, id, at)
		return err
	})
	for _, wait := range []error{ErrNotSeen, ErrNotFinal} {
		if errors.Is(err, wait) { // also if another provider has the block, but not the event
			return history, wait
		}
	}
	return history, err
}

// notFinal returns [ErrNotFinal] for an event in a block that is not final yet, or [ErrNoEvent] if the event is in an
// earlier block. Without that, lying listeners could stop the bridge in silence, with a block that will not exist for
// years.
func (c *Client) notFinal(ctx context.Context, p *provider, id, at uint64) error {
	count, err := p.viewUint(ctx, c.config.Contract, "events")
	if err != nil {
		return err
	}
	head, err := p.head(ctx, latest) // after the count, so the counted events are not behind it
	if err != nil {
		return err
	}
	if count >= id && at > head {
		return fmt.Errorf("%w %d in block %d, but before", ErrNoEvent, id, at)
	}
	if at > head+maxLag {
		return fmt.Errorf("%w %d: its block %d is far ahead of the newest one, %d", ErrNoEvent, id, at, head)
	}
	if count < id {
		return ErrNotSeen
	}
	return ErrNotFinal
}

func (c *Client) history(ctx context.Context, p *provider, id, at uint64) (history [32]byte, err error) {
	if id == 0 {
		return history, nil
	}
	logs, _, err := p.logs(ctx, c.config.Contract, at, at)
	if err != nil {
		return history, err
	}
	for i := range logs {
		e, h, err := contract.DecodeLog(&logs[i])
		if err != nil {
			return history, err
		}
		if e.ID == id {
			return h, nil
		}
	}
	return history, fmt.Errorf("%w %d in block %d", ErrNoEvent, id, at)
}

// logs is allLogs without the notices.
func (p *provider) logs(ctx context.Context, address ethsig.Address, from, to uint64) ([]ethwire.Log, uint64, error) {
	logs, next, err := p.allLogs(ctx, address, from, to)
	return slices.DeleteFunc(logs, func(l ethwire.Log) bool { return contract.IsNotice(&l) }), next, err
}

// allLogs returns the logs in the blocks from..to, and the first block that it has not read. It reads fewer blocks if
// the provider refuses long ranges, and remembers that.
func (p *provider) allLogs(ctx context.Context, address ethsig.Address, from, to uint64) ([]ethwire.Log, uint64, error,
) {
	for {
		p.mu.Lock()
		end := min(to, from+p.span-1)
		p.mu.Unlock()
		var logs []ethwire.Log
		err := p.call(ctx, &logs, "eth_getLogs", map[string]any{
			"address": address, "fromBlock": ethwire.Quantity(from), "toBlock": ethwire.Quantity(end),
		})
		if err == nil {
			err = checkLogs(logs, address, from, end)
		}
		blocks := end - from + 1
		if err == nil {
			p.learnSpan(blocks, true)
			return logs, end + 1, nil
		}
		// The range, the answer or the time was too long for this provider. Providers have no common error for that.
		var answer *rpcError
		tooLong := errors.As(err, &answer) || errors.Is(err, errTooLarge)
		if blocks > 1 && (tooLong || errors.Is(err, context.DeadlineExceeded)) {
			p.learnSpan(blocks, false)
		}
		if blocks == 1 || !tooLong || ctx.Err() != nil {
			return nil, 0, err
		}
	}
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
func checkLogs(logs []ethwire.Log, address ethsig.Address, from, to uint64) error {
	for i := range logs {
		at := uint64(logs[i].BlockNumber)
		if logs[i].Address != address || logs[i].Removed || at < from || at > to {
			return errors.New("a log of another contract or block")
		}
		from = at
	}
	return nil
}
