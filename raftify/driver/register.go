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

// Errors that [Node.UpdateRegister] can return, in addition to the errors from [Options.ChangeRegister].
var (
	ErrNoRegister       = core.ErrNoRegister
	ErrRegisterTooLong  = core.ErrRegisterTooLong
	ErrRegisterFunction = core.ErrRegisterFunction
)

// UpdateRegister applies request to the register and returns the new value (R27 in PROTOCOL.md). The register is a
// single cluster-wide value of at most 4 KiB. When UpdateRegister succeeds, a majority has written the value to disk,
// and every later leader starts from this value or a value derived from it. A program can therefore record a decision
// first and act on it later: no pause, clock error or leader change in between can lead to a different decision.
//
// The leader calls [Options.ChangeRegister] with the current value and the request. If that fails, UpdateRegister
// returns the wrapped error together with the value against which the request was rejected. A request is applied again
// if its response is lost, so [Options.ChangeRegister] must be idempotent.
//
// UpdateRegister can be called on any member. While there is no leader, it blocks until ctx is done. After a context
// error, the request may still be applied. An update costs two sequential fsyncs: first on the leader, and then on a
// majority.
func (n *Node) UpdateRegister(ctx context.Context, request []byte) (value []byte, err error) {
	switch {
	case n.opt.ChangeRegister == nil:
		return nil, ErrNoRegister
	case len(request) > core.MaxRegisterBytes:
		return nil, fmt.Errorf("request of %d bytes: %w", len(request), ErrRegisterTooLong)
	}
	request = bytes.Clone(request) // the leader may still hold the request after this call returns
	seq, responses := n.register.begin()
	defer n.register.end(seq)
	again := time.NewTicker(n.timing.Heartbeat)
	defer again.Stop()
	sentTo, send := core.NodeID(""), true
	for {
		s, changed := n.watchStatus()
		if send || s.Leader != sentTo {
			sentTo, send = s.Leader, false
			// RequestRegister fails only if no leader is known. We can ignore that, because the status change wakes us
			// up when a leader appears.
			if !n.Post(func(now core.Instant, c *core.Core) { _ = c.RequestRegister(now, seq, request) }) {
				return nil, fmt.Errorf("update the register: %w", ErrClosed)
			}
		}
		select {
		case answer := <-responses:
			value = bytes.Clone(answer) // on the leader, the response aliases the register itself
			next, err := n.opt.ChangeRegister.Apply(value, request)
			if err != nil {
				return value, fmt.Errorf("update the register: %w", err)
			}
			if bytes.Equal(next, value) {
				return value, nil
			}
			send = true // the value has changed again since the request was applied, so resend it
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

// ReadRegister returns the value of the register. The read is linearizable: it reflects every update that completed
// before the call. See [Node.UpdateRegister] for the errors.
func (n *Node) ReadRegister(ctx context.Context) ([]byte, error) { return n.UpdateRegister(ctx, nil) }

// registerCalls tracks the [Node.UpdateRegister] calls that are waiting for a response.
type registerCalls struct {
	mu    sync.Mutex
	calls map[uint64]chan []byte
}

// begin registers a new call, and returns its request id and response channel. The id is random, so that a late
// response to a request from before a restart cannot be mistaken for the response to this call.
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

func (r *registerCalls) complete(responses []core.RegisterResult) {
	if len(responses) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range responses {
		if ch, ok := r.calls[a.Seq]; ok {
			select {
			case ch <- a.Value:
			default: // the caller has not read an earlier response yet
			}
		}
	}
}
