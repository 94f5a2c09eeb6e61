package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// ErrLeadershipLost is the error of a Leadership whose lease has ended. ReadRound returns it when this node stopped
// leading before a majority had answered. For errors.Is it is also a context.Canceled.
var ErrLeadershipLost = fmt.Errorf("leadership was lost: %w", context.Canceled)

// TokensPerTerm separates the two parts of a fencing token: the term, and the number of the leadership in this run.
// Terms grow, and only one run leads a term (I1).
const TokensPerTerm = 100_000_000

// Lease is the source of a Leadership.
type Lease interface {
	// Left reads the clock, and returns how long the lease is still valid, or 0. Any goroutine may call it.
	Left() time.Duration
}

// Leadership is a context that lives as long as a lease. It never becomes valid again, and is safe for concurrent use.
//
// All methods of the context read the clock (R21). If the lease has ended, they cancel all derived contexts before they
// return. So a process that was paused does not depend on the goroutine that watches the lease.
type Leadership struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	lease  Lease
	token  uint64
}

// NewLeadership returns a Leadership for test doubles. No goroutine watches its lease. Programs use Node.Leadership.
func NewLeadership(parent context.Context, lease Lease, token uint64) *Leadership {
	ctx, cancel := context.WithCancelCause(parent)
	return &Leadership{ctx: ctx, cancel: cancel, lease: lease, token: token}
}

type leadershipKey struct{}

// LeadershipOf returns the Leadership that ctx is derived from, or nil.
func LeadershipOf(ctx context.Context) *Leadership {
	l, _ := ctx.Value(leadershipKey{}).(*Leadership)
	return l
}

// Token returns the fencing token. It is greater than the token of every earlier Leadership of the cluster.
func (l *Leadership) Token() uint64 { return l.token }

// Left returns how long the lease is still valid if it is not renewed, or 0 if the Leadership has ended.
func (l *Leadership) Left() time.Duration {
	if left := l.lease.Left(); left > 0 && l.ctx.Err() == nil {
		return left
	}
	l.cancel(ErrLeadershipLost) // also waits for another goroutine that is cancelling the derived contexts
	return 0
}

// checked returns the inner context, after it was cancelled if that is due.
func (l *Leadership) checked() context.Context {
	l.Left()
	return l.ctx
}

// Deadline implements context.Context. It returns the deadline of the parent context, because heartbeats renew the
// lease.
func (l *Leadership) Deadline() (time.Time, bool) { return l.checked().Deadline() }

// Done implements context.Context.
func (l *Leadership) Done() <-chan struct{} { return l.checked().Done() }

// Value implements context.Context.
func (l *Leadership) Value(key any) any {
	ctx := l.checked()
	if key == (leadershipKey{}) {
		return l
	}
	return ctx.Value(key)
}

// Err implements context.Context. It returns nil while the lease is valid, then ErrLeadershipLost, or the error of the
// parent context.
func (l *Leadership) Err() error {
	err := l.checked().Err()
	if err != nil && errors.Is(context.Cause(l.ctx), ErrLeadershipLost) {
		return ErrLeadershipLost
	}
	return err
}

// Leadership waits until this node holds a lease and is not transferring it. The result ends with that lease, with
// ctx, or with the node. If ctx or the node ends first, Leadership returns the error of ctx or ErrClosed.
func (n *Node) Leadership(ctx context.Context) (*Leadership, error) {
	poll := time.NewTicker(n.timing.Heartbeat / 2) // a lease begins with an acknowledgement, which wakes no reader
	defer poll.Stop()
	for {
		if err := ctx.Err(); err != nil { // checked also if this node leads
			return nil, fmt.Errorf("wait for leadership: %w", err)
		}
		s, changed := n.watch()
		if lease := (termLease{n, s.Term}); !s.Transferring && lease.Left() > 0 {
			number := n.leaderships.Add(1)
			if number >= TokensPerTerm {
				return nil, errors.New("this run has used all of its fencing tokens: restart the node")
			}
			l := NewLeadership(ctx, lease, uint64(s.Term)*TokensPerTerm+number)
			go n.watchLease(l)
			return l, nil
		}
		wait := poll.C
		if s.Role != core.RoleLeader {
			wait = nil
		}
		select {
		case <-changed:
		case <-wait:
		case <-ctx.Done():
		case <-n.stopped:
			return nil, fmt.Errorf("wait for leadership: %w", ErrClosed)
		}
	}
}

// watchLease ends a leadership when its lease has ended.
func (n *Node) watchLease(l *Leadership) {
	for {
		_, changed := n.watch()
		left := l.Left()
		if left == 0 {
			return
		}
		select {
		case <-time.After(min(left, n.timing.Heartbeat)): // timers stop while the machine sleeps
		case <-changed:
		case <-l.ctx.Done():
		case <-n.stopped:
		}
	}
}

// termLease is a node's lease of one term.
type termLease struct {
	node *Node
	term core.Term
}

func (t termLease) Left() time.Duration {
	left := t.node.Lease()
	if t.node.Term() != t.term { // terms only grow, so the lease may belong to a later one
		return 0
	}
	return left
}
