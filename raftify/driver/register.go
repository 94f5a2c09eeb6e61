package driver

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// The errors of UpdateRegister, besides those of Options.ChangeRegister.
var (
	ErrNoRegister       = core.ErrNoRegister
	ErrRegisterTooLong  = core.ErrRegisterTooLong
	ErrRegisterFunction = core.ErrRegisterFunction
)

// UpdateRegister changes the register and returns the new value (PROTOCOL R27). The register is one value of at most 4
// KiB for the whole cluster. When UpdateRegister returns, a majority has the value on disk, and every later leader
// begins with it or with one that was made from it. So a program can decide something first and act later: no pause,
// clock or change of the leader in between can lead to another decision.
//
// The leader applies Options.ChangeRegister to the present value and the request. If that returns an error,
// UpdateRegister returns the error, wrapped, and the value that it was refused for. A request is applied again if its
// answer was lost, so ChangeRegister must leave a value unchanged to which the request was applied before.
//
// UpdateRegister works on any member. It waits while there is no leader, until ctx ends. After an error of ctx the
// request may still be applied. A change costs one fsync of the leader and one of a majority, one after the other.
func (n *Node) UpdateRegister(ctx context.Context, request []byte) (value []byte, err error) {
	switch {
	case n.opt.ChangeRegister == nil:
		return nil, ErrNoRegister
	case len(request) > core.MaxRegisterBytes:
		return nil, fmt.Errorf("request of %d bytes: %w", len(request), ErrRegisterTooLong)
	}
	request = bytes.Clone(request) // the leader may still have it when this call has ended
	seq, answers := n.register.begin()
	defer n.register.end(seq)
	again := time.NewTicker(n.timing.Heartbeat)
	defer again.Stop()
	sentTo, send := core.NodeID(""), true
	for {
		s, changed := n.watch()
		if send || s.Leader != sentTo {
			sentTo, send = s.Leader, false
			// RequestRegister has no leader to send to if it returns an error. Then the status changes when there is
			// one.
			if !n.Post(func(now core.Instant, c *core.Core) { _ = c.RequestRegister(now, seq, request) }) {
				return nil, fmt.Errorf("update the register: %w", ErrClosed)
			}
		}
		select {
		case answer := <-answers:
			value = bytes.Clone(answer) // on the leader it is the register itself
			next, err := n.opt.ChangeRegister.Apply(value, request)
			if err != nil {
				return value, fmt.Errorf("update the register: %w", err)
			}
			if bytes.Equal(next, value) {
				return value, nil
			}
			send = true // the value has changed again since the request was applied
		case <-changed:
		case <-again.C:
			send = true
		case <-ctx.Done():
			return nil, fmt.Errorf("update the register: %w", ctx.Err())
		case <-n.stopped:
			return nil, fmt.Errorf("update the register: %w", ErrClosed)
		}
	}
}

// ReadRegister returns the value of the register, which is as new as the call (linearizable). For errors see
// UpdateRegister.
func (n *Node) ReadRegister(ctx context.Context) ([]byte, error) { return n.UpdateRegister(ctx, nil) }

// registerCalls has the calls of UpdateRegister that wait for an answer.
type registerCalls struct {
	mu    sync.Mutex
	calls map[uint64]chan []byte
}

// begin returns a random number for the request, so that a late answer to an earlier run is not mistaken for its
// answer.
func (r *registerCalls) begin() (uint64, <-chan []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.calls == nil {
		r.calls = map[uint64]chan []byte{}
	}
	seq, ch := rand.Uint64(), make(chan []byte, 1)
	r.calls[seq] = ch
	return seq, ch
}

func (r *registerCalls) end(seq uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.calls, seq)
}

func (r *registerCalls) answered(answers []core.RegisterAnswer) {
	if len(answers) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range answers {
		if ch, ok := r.calls[a.Seq]; ok {
			select {
			case ch <- a.Value:
			default: // an earlier answer was not read yet
			}
		}
	}
}
