package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Leave gives up this node's vote, so that the others need one voter less for a majority (R16). Call it before
// Shutdown when a node is taken out of the cluster. A leader transfers leadership first. Leave repeats its request
// until the leader answers, and returns once no change of the leader can undo it. The node is then a learner that is
// not promoted automatically. On the leader, PromoteMember and InviteMember undo that, and RemoveMember removes the
// node from the cluster.
//
// Leave protects the majority, not the number of copies. If two voters answer, one of them may leave. Then the disk of
// the other one has the only copy of the membership, and of everything that the application replicates only to voters.
// A program that needs more copies calls LeaveMember on the leader with a Check, which gets the configuration before
// the change.
//
// It returns core.ErrUnsafe if the remaining voters that answer would be no majority, core.ErrTooManyAdmissions if
// the configuration has no room for the decision, core.ErrNotMember if this node is no member, an error of Transfer,
// or the error of ctx. In the last case the demotion may still happen.
func (n *Node) Leave(ctx context.Context) error {
	events, end := n.Events()
	defer end()
	again := time.NewTicker(n.timing.Heartbeat)
	defer again.Stop()
	for {
		var err error
		if called := n.call(ctx, func(now core.Instant, c *core.Core) { err = c.Leave(now) }); called != nil {
			return fmt.Errorf("leave: %w", called)
		}
		if errors.Is(err, core.ErrSelf) {
			if err = n.Transfer(ctx, ""); errors.Is(err, core.ErrTransferring) || errors.Is(err, ErrNotLeader) {
				err = nil // another transfer is in progress, or this node does not lead any more
			}
		}
		if err != nil {
			return fmt.Errorf("leave: %w", err)
		}
		if done, err := n.awaitLeave(ctx, events, again.C); done || err != nil {
			return err
		}
	}
}

// awaitLeave waits for the leader's answer until the request has to be repeated.
func (n *Node) awaitLeave(ctx context.Context, events <-chan core.Event, again <-chan time.Time) (bool, error) {
	for {
		select {
		case e, ok := <-events:
			switch {
			case !ok:
				return false, fmt.Errorf("leave: %w", ErrClosed)
			case e.Kind != core.EventLeave:
			case e.Detail == "":
				return true, nil
			case e.Detail == core.ErrUnsafe.Error():
				return false, fmt.Errorf("leave: %w", core.ErrUnsafe)
			default:
				return false, fmt.Errorf("leave: %w", core.ErrTooManyAdmissions)
			}
		case <-again:
			return false, nil
		case <-ctx.Done():
			return false, fmt.Errorf("leave: %w", ctx.Err())
		}
	}
}
