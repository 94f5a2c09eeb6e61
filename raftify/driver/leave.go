package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Leave gives up the vote of this run, so that the others need fewer voters for a majority (R16). A leader transfers
// leadership first. Leave repeats its request until the leader answers, and returns once no change of the leader can
// undo it. The node is then a learner. Its next run is promoted like any other learner. LeaveMember takes a vote away
// for good.
//
// Leave returns core.ErrSingleVoter if this node is the only voter, or without toOne one of two: the disk of a single
// voter has the only copy of all that is replicated to voters. It returns core.ErrUnsafe if the remaining voters that
// answer would be no majority, core.ErrNotMember if this node is no member, an error of Transfer, or the error of ctx.
// In the last case the demotion may still happen.
func (n *Node) Leave(ctx context.Context, toOne bool) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	events, end := n.Events()
	defer end()
	again := time.NewTicker(n.timing.Heartbeat)
	defer again.Stop()
	for {
		var err error
		if called := n.call(ctx, func(now core.Instant, c *core.Core) { err = c.Leave(now, toOne) }); called != nil {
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
				return false, fmt.Errorf("leave: %w", core.ErrSingleVoter)
			}
		case <-again:
			return false, nil
		case <-ctx.Done():
			return false, fmt.Errorf("leave: %w", ctx.Err())
		}
	}
}
