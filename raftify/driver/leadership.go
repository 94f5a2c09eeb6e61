package driver

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Leadership is a context that lives as long as this node's lease. Use it for work that only one node may do at a
// time.
//
// Err reads the clock at each call and returns ErrLeadershipLost from the end of the lease on (R21), also in a
// process that was paused. Call it right before each effect. Done is closed by a goroutine, so after a pause it may
// be closed a moment late. If an effect must not happen twice even when the process is paused between Err and the
// effect, send Term with it as a fencing token. The receiver refuses a smaller term than it has seen. Terms grow, and
// each has one leader (I1).
//
// A Leadership that has ended never becomes valid again. It is safe for concurrent use.
type Leadership struct {
	// Term is the term that this node leads.
	Term core.Term

	node   *Node
	parent context.Context
	done   chan struct{}

	mu  sync.Mutex
	err error
}

// Leadership waits until this node holds a lease. The result ends with that lease, with ctx, or with the node. If ctx
// or the node ends before there is a lease, Leadership returns the error of ctx or ErrClosed.
func (n *Node) Leadership(ctx context.Context) (*Leadership, error) {
	poll := time.NewTicker(n.timing.Heartbeat / 2) // a lease begins with an acknowledgement, which wakes no reader
	defer poll.Stop()
	for {
		if err := ctx.Err(); err != nil { // checked also if this node leads
			return nil, fmt.Errorf("wait for leadership: %w", err)
		}
		s, changed := n.watch()
		if s.Role == core.RoleLeader && !s.TakingOver && n.leaseLeft(s.Term) > 0 {
			l := &Leadership{Term: s.Term, node: n, parent: ctx, done: make(chan struct{})}
			go l.watch()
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
			return nil, fmt.Errorf("wait for leadership: %w", ctx.Err())
		case <-n.stopped:
			return nil, fmt.Errorf("wait for leadership: %w", ErrClosed)
		}
	}
}

// leaseLeft returns how long this node's lease of a term is still valid.
func (n *Node) leaseLeft(t core.Term) time.Duration {
	if n.Term() != t {
		return 0
	}
	left := n.Lease()
	if n.Term() != t { // the lease may belong to the other term
		return 0
	}
	return left
}

// watch ends the leadership when its lease has ended.
func (l *Leadership) watch() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for l.Err() == nil {
		timer.Reset(max(l.node.leaseLeft(l.Term), time.Microsecond))
		_, changed := l.node.watch()
		select {
		case <-timer.C:
		case <-changed:
		case <-l.parent.Done():
		case <-l.node.stopped:
		case <-l.done:
		}
	}
}

// Deadline implements context.Context. It is that of the parent context, because heartbeats renew the lease.
func (l *Leadership) Deadline() (time.Time, bool) { return l.parent.Deadline() }

// Done implements context.Context.
func (l *Leadership) Done() <-chan struct{} { return l.done }

// Value implements context.Context.
func (l *Leadership) Value(key any) any { return l.parent.Value(key) }

// Err implements context.Context. It returns nil while the lease is valid by this node's clocks, then
// ErrLeadershipLost, or the error of the context that was passed to Node.Leadership.
func (l *Leadership) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return l.err
	}
	if err := l.parent.Err(); err != nil {
		l.err = err
	} else if l.node.leaseLeft(l.Term) <= 0 {
		l.err = ErrLeadershipLost
	}
	if l.err != nil {
		close(l.done)
	}
	return l.err
}

// Left returns how long the lease is still valid if it is not renewed.
func (l *Leadership) Left() time.Duration {
	if l.Err() != nil {
		return 0
	}
	return l.node.leaseLeft(l.Term)
}
