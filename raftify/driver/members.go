package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"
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
			case made == 0 && ctx.Err() != nil:
				// The request has ended while it waited for its turn, perhaps because its sender was removed.
				err = ctx.Err()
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

// ErrOtherPeers is returned by SetPeers when the list has other ids than the node was started with, or another
// address of this node.
var ErrOtherPeers = errors.New("the peers are not those that the node was started with")

// SetPeers changes the addresses of the peers of a running node (Config.Peers). The ids of the
// peers and this node's own address must stay the same. The cluster's configuration does not change. If it has
// another address of a member, messages go to both.
func (n *Node) SetPeers(peers []core.Peer) error {
	next := n.cfg
	next.Peers = slices.Clone(peers)
	if err := errors.Join(next.validatePeers()...); err != nil {
		return fmt.Errorf("set peers: %w", err)
	}
	old, now := *addresses(n.cfg.peers()), *addresses(next.peers())
	same := len(old) == len(now) && old[n.cfg.ID] == now[n.cfg.ID]
	for id := range now {
		_, ok := old[id]
		same = same && ok
	}
	if !same {
		return fmt.Errorf("set peers: %w", ErrOtherPeers)
	}
	n.peers.Store(&now)
	if g, ok := n.liveness().(*gossip); ok {
		g.setPeers(&next)
	}
	return nil
}

// addresses returns the addresses of peers by id.
func addresses(peers []core.Peer) *map[core.NodeID]string {
	m := make(map[core.NodeID]string, len(peers))
	for _, p := range peers {
		m[p.ID] = p.Addr
	}
	return &m
}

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

// ErrTransferFailed is returned by Transfer when this node still leads at the end: the target did not catch up or did
// not take over.
var ErrTransferFailed = errors.New("the leadership transfer failed")

// Transfer transfers leadership to a voter, or with to == "" to the best one. It waits until another node leads,
// which may be a third one if further failures happen. It returns ErrNotLeader, core.ErrTransferring,
// core.ErrNotVoter or core.ErrUnreachable if the transfer could not begin. After an error of ctx the transfer may
// still succeed.
func (n *Node) Transfer(ctx context.Context, to core.NodeID) error {
	var term core.Term
	var began error
	err := n.call(ctx, func(now core.Instant, c *core.Core) {
		term = c.Status().Term
		began = c.Transfer(now, to)
	})
	if err == nil {
		err = began
	}
	if err != nil {
		return fmt.Errorf("transfer to %q: %w", to, err)
	}
	return n.awaitTransfer(ctx, term, to)
}

// awaitTransfer waits for the end of a leadership transfer that began in term.
func (n *Node) awaitTransfer(ctx context.Context, term core.Term, to core.NodeID) error {
	for {
		s, changed := n.watch()
		switch {
		case s.Term > term && s.Leader != "" && s.Leader != n.cfg.ID:
			return nil
		case s.Role == core.RoleLeader && (s.Term > term || !s.Transferring):
			return fmt.Errorf("transfer to %q: %w", to, ErrTransferFailed)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("transfer to %q: %w", to, ctx.Err())
		case <-n.stopped:
			return fmt.Errorf("transfer to %q: %w", to, ErrClosed)
		}
	}
}
