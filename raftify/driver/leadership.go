package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// ErrLeadershipLost is the error of a [Leadership] whose lease has expired. [Node.ReadRound] also returns it if this
// node loses leadership before a majority has responded. It wraps context.Canceled.
var ErrLeadershipLost = fmt.Errorf("leadership was lost: %w", context.Canceled)

// TokensPerTerm is the number of fencing tokens reserved for each term. A token is term*TokensPerTerm + n, where n
// counts the Leaderships that this process has created. Tokens always increase, because terms increase and only one
// process can lead a given term (I1).
const TokensPerTerm = 100_000_000

// Lease is the leader lease that a [Leadership] is based on.
type Lease interface {
	// Left reads the clock and returns the remaining duration of the lease, or 0 if it has expired. It must be safe
	// for concurrent use.
	Left() time.Duration
}

// Leadership is a context that is cancelled when the leader's lease expires. Once cancelled, it never becomes valid
// again. It is safe for concurrent use.
//
// Every context method checks the lease against the clock (R21), and if the lease has expired, cancels all derived
// contexts before it returns. A process that resumes after a pause therefore notices the expiry immediately, without
// waiting for the goroutine that watches the lease.
type Leadership struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	lease  Lease
	token  uint64
}

// NewLeadership returns a [Leadership] for use in test doubles. Its lease is not watched by a background goroutine.
// Production code should use [Node.Leadership].
func NewLeadership(parent context.Context, lease Lease, token uint64) *Leadership {
	ctx, cancel := context.WithCancelCause(parent)
	return &Leadership{ctx: ctx, cancel: cancel, lease: lease, token: token}
}

type leadershipKey struct{}

// LeadershipFromContext returns the [Leadership] that ctx is derived from, or nil.
func LeadershipFromContext(ctx context.Context) *Leadership {
	l, _ := ctx.Value(leadershipKey{}).(*Leadership)
	return l
}

// Token returns the fencing token, which is greater than the token of every earlier Leadership in the cluster.
func (l *Leadership) Token() uint64 { return l.token }

// Left returns how long the lease will remain valid unless it is renewed, or 0 if the Leadership has ended.
func (l *Leadership) Left() time.Duration {
	if left := l.lease.Left(); left > 0 && l.ctx.Err() == nil {
		return left
	}
	l.cancel(ErrLeadershipLost) // also waits if another goroutine is cancelling the derived contexts
	return 0
}

// checkedContext returns the underlying context, cancelling it first if the lease has expired.
func (l *Leadership) checkedContext() context.Context {
	l.Left()
	return l.ctx
}

// Deadline implements context.Context. It returns the parent context's deadline rather than the lease's expiry time,
// because heartbeats keep renewing the lease.
func (l *Leadership) Deadline() (time.Time, bool) { return l.checkedContext().Deadline() }

// Done implements context.Context.
func (l *Leadership) Done() <-chan struct{} { return l.checkedContext().Done() }

// Value implements context.Context.
func (l *Leadership) Value(key any) any {
	ctx := l.checkedContext()
	if key == (leadershipKey{}) {
		return l
	}
	return ctx.Value(key)
}

// Err implements context.Context. It returns nil while the lease is valid, [ErrLeadershipLost] after the lease has
// expired, or the parent context's error if the parent was cancelled first.
func (l *Leadership) Err() error {
	err := l.checkedContext().Err()
	if err != nil && errors.Is(context.Cause(l.ctx), ErrLeadershipLost) {
		return ErrLeadershipLost
	}
	return err
}

// Leadership blocks until this node holds a lease and is not transferring leadership. It returns a context that is
// cancelled when the lease expires, ctx is done, or the node stops. If ctx is done or the node stops before it becomes
// the leader, Leadership returns the context's error or [ErrClosed].
func (n *Node) Leadership(ctx context.Context) (*Leadership, error) {
	// Poll, because the heartbeat acknowledgement that starts a lease does not signal a status change.
	poll := time.NewTicker(n.timing.Heartbeat / 2)
	defer poll.Stop()
	for {
		if err := ctx.Err(); err != nil { // check this first, even if this node is the leader
			return nil, fmt.Errorf("wait for leadership: %w", err)
		}
		s, changed := n.watchStatus()
		if lease := (termLease{n, s.Term}); !s.Transferring && lease.Left() > 0 {
			number := n.leaderships.Add(1)
			if number >= TokensPerTerm {
				return nil, errors.New("this process has run out of fencing tokens: restart the node")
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

// watchLease cancels l when its lease expires.
func (n *Node) watchLease(l *Leadership) {
	for {
		_, changed := n.watchStatus()
		left := l.Left()
		if left == 0 {
			return
		}
		select {
		case <-time.After(min(left, n.timing.Heartbeat)): // recheck often: timers stop during a suspend
		case <-changed:
		case <-l.ctx.Done():
		case <-n.stopped:
		}
	}
}

// termLease is the [Lease] that a node holds during one specific term.
type termLease struct {
	node *Node
	term core.Term
}

func (t termLease) Left() time.Duration {
	left := t.node.Lease()
	if t.node.Term() != t.term { // the term has advanced, so the lease that we just read may belong to the new term
		return 0
	}
	return left
}
