package driver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Check is a condition for a change of the membership. It gets the configuration that the change would replace, in
// the same step as the change, so two concurrent requests cannot both rest on the same configuration (R14). An error
// refuses the change, and the method that was called returns it wrapped. A Check is called in the owner loop, maybe
// several times, and must not block.
type Check func(cfg core.Configuration) error

// InviteMember allows a node to join that is not in the peer list, or that was removed. A node that has left is
// promoted again. info belongs to the application (core.Admission), and "" keeps the present one. The invitation is
// part of the configuration, so it survives a change of the leader. For errors see RemoveMember.
func (n *Node) InviteMember(ctx context.Context, id core.NodeID, info string, checks ...Check) error {
	if err := checkID(id); err != nil {
		return fmt.Errorf("invite: %w", err)
	}
	return n.reconfigure(ctx, core.Change{Kind: core.ChangeInvite, Member: core.Member{ID: id}, Info: info}, checks...)
}

// RemoveMember removes a voter or learner, or withdraws an invitation. The id may not join again without a new
// invitation. RemoveMember returns when a majority of the remaining members has the configuration (R14). Call it on
// the leader, which cannot remove itself: otherwise it returns core.ErrNotLeader or core.ErrSelf. It returns
// core.ErrUnsafe if the remaining voters that answer would be no majority, and core.ErrNotMember if there is no such
// member. After core.ErrReconfiguring (the leadership has ended meanwhile), or an error of ctx, the change may still
// happen.
func (n *Node) RemoveMember(ctx context.Context, id core.NodeID, checks ...Check) error {
	return n.reconfigure(ctx, core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: id}}, checks...)
}

// DemoteMember makes a voter a learner. If the node answers, it is promoted again automatically while there are fewer
// voters than Config.MaxNodes. For errors see RemoveMember.
func (n *Node) DemoteMember(ctx context.Context, id core.NodeID) error {
	return n.reconfigure(ctx, core.Change{Kind: core.ChangeDemote, Member: core.Member{ID: id}})
}

// LeaveMember makes a voter a learner that is not promoted automatically. PromoteMember and InviteMember undo that.
// For errors see RemoveMember.
func (n *Node) LeaveMember(ctx context.Context, id core.NodeID, checks ...Check) error {
	return n.reconfigure(ctx, core.Change{Kind: core.ChangeLeave, Member: core.Member{ID: id}}, checks...)
}

// PromoteMember makes a learner a voter, also beyond Config.MaxNodes voters. It returns core.ErrNotCaughtUp if the
// learner has not caught up. For other errors see RemoveMember.
func (n *Node) PromoteMember(ctx context.Context, id core.NodeID) error {
	return n.reconfigure(ctx, core.Change{Kind: core.ChangePromote, Member: core.Member{ID: id}})
}

// reconfigure repeats the change until the present configuration is settled, and then waits until the new one is. If
// the leadership ends between the two, this node cannot know whether the change survives.
func (n *Node) reconfigure(ctx context.Context, ch core.Change, checks ...Check) error {
	again := time.NewTicker(n.timing.Heartbeat / 2)
	defer again.Stop()
	made := core.Term(0) // the term of the change; 0: not made yet
	for {
		var err error
		called := n.call(ctx, func(now core.Instant, c *core.Core) {
			s := c.Status()
			switch {
			case made == 0:
				if err = checkAll(checks, s.Cfg); err == nil {
					err = c.ReconfigureConfirmed(now, ch)
				}
				if err == nil {
					made, err = s.Term, core.ErrReconfiguring
				}
			case s.Term == made:
				err = c.Settled(now)
			default:
				err = core.ErrNotLeader
			}
		})
		switch {
		case called != nil:
			return fmt.Errorf("%v %s: %w", ch.Kind, ch.Member.ID, called)
		case err == nil:
			return nil
		case errors.Is(err, core.ErrReconfiguring):
		case made != 0:
			return fmt.Errorf("%v %s: %w: %w after the change was made", ch.Kind, ch.Member.ID, core.ErrReconfiguring,
				err)
		default:
			return fmt.Errorf("%v %s: %w", ch.Kind, ch.Member.ID, err)
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return fmt.Errorf("%v %s: %w (%w)", ch.Kind, ch.Member.ID, ctx.Err(), err)
		case <-n.stopped:
			return fmt.Errorf("%v %s: %w", ch.Kind, ch.Member.ID, ErrClosed)
		}
	}
}

func checkAll(checks []Check, cfg core.Configuration) error {
	for _, check := range checks {
		if err := check(cfg); err != nil {
			return err
		}
	}
	return nil
}
