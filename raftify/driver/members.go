package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Check is a precondition for a membership change. It receives the configuration that the change would replace, and
// runs atomically with the change, so two concurrent requests cannot both be approved against the same configuration
// (R14). Returning an error rejects the change, and the caller receives that error wrapped. A Check runs in the owner
// loop, possibly several times, and must not block.
type Check func(cfg core.Configuration) error

// InviteMember allows a node to join even though it is not in the peer list or was removed earlier. If the node was
// demoted by [Node.LeaveMember], it is promoted again. info is opaque application data (see [core.Admission]); pass ""
// to keep the current value. The invitation is stored in the configuration, so it survives leader changes. See
// [Node.RemoveMember] for the errors.
func (n *Node) InviteMember(ctx context.Context, id core.NodeID, info string, checks ...Check) error {
	if err := checkID(id); err != nil {
		return fmt.Errorf("invite: %w", err)
	}
	return n.reconfigure(ctx, core.Change{Kind: core.ChangeInvite, Member: core.Member{ID: id}, Info: info}, checks...)
}

// RemoveMember removes a voter or learner, or withdraws an invitation. The node cannot rejoin without a new
// invitation. RemoveMember returns once a majority of the remaining members has stored the new configuration (R14).
//
// It returns [core.ErrNotLeader] if this node is not the leader, [core.ErrSelf] if the leader tries to remove itself,
// [core.ErrNotMember] if there is no such member, and [core.ErrUnsafe] if too few of the remaining voters are
// responding to form a majority. After [core.ErrReconfiguring], which means that leadership was lost during the change,
// or after a context error, the change may still take effect.
func (n *Node) RemoveMember(ctx context.Context, id core.NodeID, checks ...Check) error {
	return n.reconfigure(ctx, core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: id}}, checks...)
}

// LeaveMember demotes a voter to a learner that is not promoted again automatically. Use [Node.PromoteMember] or
// [Node.InviteMember] to undo this. See [Node.RemoveMember] for the errors.
func (n *Node) LeaveMember(ctx context.Context, id core.NodeID, checks ...Check) error {
	return n.reconfigure(ctx, core.Change{Kind: core.ChangeLeave, Member: core.Member{ID: id}}, checks...)
}

// PromoteMember promotes a learner to a voter, even if that exceeds [Config.MaxNodes]. It returns [core.ErrNotCaughtUp]
// if the learner has not caught up. See [Node.RemoveMember] for the other errors.
func (n *Node) PromoteMember(ctx context.Context, id core.NodeID) error {
	return n.reconfigure(ctx, core.Change{Kind: core.ChangePromote, Member: core.Member{ID: id}})
}

// reconfigure applies a membership change in two phases. It retries the change until the previous configuration has
// settled and the core accepts it, and then waits for the new configuration to settle. If this node loses leadership
// during the second phase, it cannot know whether the change will survive.
func (n *Node) reconfigure(ctx context.Context, ch core.Change, checks ...Check) error {
	again := time.NewTicker(n.timing.Heartbeat / 2)
	defer again.Stop()
	made := core.Term(0) // the term in which the change was made; 0 until then
	for {
		var err error
		called := n.callInLoop(ctx, func(now core.Instant, c *core.Core) {
			s := c.Status()
			switch {
			case made == 0 && ctx.Err() != nil:
				// The request was cancelled while it was queued, perhaps because its sender was removed, so do not
				// apply it.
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

// ErrPeersChanged is returned by [Node.SetPeers] when the new list changes the set of peer ids or this node's own
// address.
var ErrPeersChanged = errors.New("the peer ids or this node's own address have changed since startup")

// SetPeers updates the peer addresses ([Config.Peers]) of a running node. The set of peer ids and this node's own
// address must stay the same. SetPeers does not change the cluster's configuration; if that records a different
// address for a member, messages are sent to both addresses.
func (n *Node) SetPeers(peers []core.Peer) error {
	next := n.cfg
	next.Peers = slices.Clone(peers)
	if err := errors.Join(next.validatePeers()...); err != nil {
		return fmt.Errorf("set peers: %w", err)
	}
	old, now := *addrsByID(n.cfg.peers()), *addrsByID(next.peers())
	same := len(old) == len(now) && old[n.cfg.ID] == now[n.cfg.ID]
	for id := range now {
		_, ok := old[id]
		same = same && ok
	}
	if !same {
		return fmt.Errorf("set peers: %w", ErrPeersChanged)
	}
	n.peers.Store(&now)
	if g, ok := n.liveness().(*gossip); ok {
		g.setPeers(&next)
	}
	return nil
}

// addrsByID returns a map from peer id to address.
func addrsByID(peers []core.Peer) *map[core.NodeID]string {
	m := make(map[core.NodeID]string, len(peers))
	for _, p := range peers {
		m[p.ID] = p.Addr
	}
	return &m
}

// Leave demotes this node to a learner until it restarts, so that the remaining nodes need fewer votes for a majority
// (R16). If the node is the leader, it transfers leadership first. Leave resends its request until the leader
// responds, and returns once the demotion is certain to survive a leader change. After a restart, the node is promoted
// like any other learner. To demote a node permanently, use [Node.LeaveMember].
//
// Leave returns [core.ErrSingleVoter] if this node is the only voter, or if it is one of two voters and toOne is false,
// because a single voter's disk would hold the only copy of the data that is replicated to voters. It returns
// [core.ErrUnsafe] if too few of the remaining voters are responding to form a majority, and [core.ErrNotMember] if
// this node is not a member. It can also return an error from [Node.Transfer], or the context's error, in which case
// the demotion may still take effect.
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
		called := n.callInLoop(ctx, func(now core.Instant, c *core.Core) { err = c.Leave(now, toOne) })
		if called != nil {
			return fmt.Errorf("leave: %w", called)
		}
		if errors.Is(err, core.ErrSelf) {
			if err = n.Transfer(ctx, ""); errors.Is(err, core.ErrTransferring) || errors.Is(err, ErrNotLeader) {
				err = nil // retry: another transfer is in progress, or this node is no longer the leader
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

// awaitLeave waits for the leader's response to a leave request, and reports whether the demotion is complete. It
// returns false and no error when it is time to resend the request.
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

// ErrTransferFailed is returned by [Node.Transfer] when this node is still the leader afterwards, because the target
// did not catch up or did not take over.
var ErrTransferFailed = errors.New("the leadership transfer failed")

// Transfer hands leadership to the voter with the given id, or to the most suitable voter if to is "". It waits until
// another node is the leader, which may not be the target if other failures intervene. It returns [ErrNotLeader],
// [core.ErrTransferring], [core.ErrNotVoter] or [core.ErrUnreachable] if the transfer could not start. After a context
// error, the transfer may still succeed.
func (n *Node) Transfer(ctx context.Context, to core.NodeID) error {
	var term core.Term
	var startedAt error
	err := n.callInLoop(ctx, func(now core.Instant, c *core.Core) {
		term = c.Status().Term
		startedAt = c.Transfer(now, to)
	})
	if err == nil {
		err = startedAt
	}
	if err != nil {
		return fmt.Errorf("transfer to %q: %w", to, err)
	}
	return n.awaitTransfer(ctx, term, to)
}

// awaitTransfer waits for the outcome of a leadership transfer that started in term.
func (n *Node) awaitTransfer(ctx context.Context, term core.Term, to core.NodeID) error {
	for {
		s, changed := n.watchStatus()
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
