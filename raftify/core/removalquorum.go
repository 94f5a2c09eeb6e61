package core

import (
	"fmt"
	"slices"
)

// pendingRemoval is a request to demote or remove a voter. It is waiting for a majority of the remaining voters to
// prove that they are alive, by acknowledging the heartbeat with the sequence number [pendingRemoval.seq].
type pendingRemoval struct {
	kind              ChangeKind
	seq               uint64
	at                Instant
	requestedByMember bool // the voter itself asked to leave, so [Core.finishLeaves] completes the change
}

// ReconfigureConfirmed is like [Core.Reconfigure], with an extra check for changes that an operator or a member has
// requested. Before it demotes or removes a voter, a majority of the remaining voters must acknowledge a heartbeat that
// was sent after the request (R16).
//
// Older acknowledgements are not enough. For example, if the voters are A, B and C, and C crashed a moment ago,
// removing B would leave A without a majority. Automatic demotions do not need the check, because they only affect
// voters that have stopped participating.
//
// ReconfigureConfirmed returns [ErrReconfiguring] while it waits for the acknowledgements, and the caller must retry.
// It returns [ErrUnsafe] if they do not arrive within an election timeout.
func (c *Core) ReconfigureConfirmed(now Instant, ch Change) error {
	return c.prioritizeMemberChange(now, c.reconfigureConfirmed(now, ch))
}

func (c *Core) reconfigureConfirmed(now Instant, ch Change) error {
	if err := c.checkSettled(); err != nil {
		return err
	}
	ms, err := c.nextMembers(now, ch)
	if err != nil {
		return err
	}
	voter := func(m Member) bool { return m.ID == ch.Member.ID && m.Voter }
	if slices.ContainsFunc(c.hs.Cfg.Members, voter) && !slices.ContainsFunc(ms, voter) {
		if err := c.confirmRemoval(now, ch, NewConfig(c.hs.Cfg.Version, ms)); err != nil {
			return err
		}
	}
	return c.Reconfigure(now, ch)
}

// confirmRemoval checks that the voters in next, the configuration that would result from ch, are alive. The first call
// sends a heartbeat. Calls return nil once a majority of those voters has acknowledged it.
func (c *Core) confirmRemoval(now Instant, ch Change, next Configuration) error {
	id := ch.Member.ID
	a, ok := c.mem.removals[id]
	// Send a fresh heartbeat if this is a new request. Also do so if an earlier request was abandoned, because its
	// acknowledgements no longer show that the voters are alive.
	if !ok || a.kind != ch.Kind || now.SinceMin(a.at) > 2*c.timing.MinElection {
		if !c.tracker.quorumActive(now, next) {
			return ErrUnsafe
		}
		a = pendingRemoval{kind: ch.Kind, seq: c.tracker.nextRound(), at: now}
		c.mem.removals = setBounded(c.mem.removals, id, a)
		c.broadcastHeartbeat(now)
	}
	// An outdated voter (see [Hook.Outdated]) responds to heartbeats but cannot acknowledge new data, so it normally
	// does not count towards the remaining majority. It does count if the voter being removed is outdated too, because
	// removing that voter makes nothing worse.
	outdatedCounts := c.hook.Outdated(id)
	confirmed := func(v NodeID) bool {
		return v == c.hs.ID || c.tracker.ack(v).seq >= a.seq && (outdatedCounts || !c.hook.Outdated(v))
	}
	switch {
	case next.HasQuorum(confirmed):
		delete(c.mem.removals, id)
		return nil
	case now.SinceMin(a.at) > c.timing.MinElection:
		delete(c.mem.removals, id)
		return ErrUnsafe
	}
	return fmt.Errorf("%w: %d of the %d remaining voters have responded so far",
		ErrReconfiguring, next.CountVoters(confirmed), len(next.Voters()))
}

// finishLeaves demotes a voter that has asked to leave, once a majority of the remaining voters has acknowledged a
// heartbeat sent after the request.
func (c *Core) finishLeaves(now Instant) {
	for _, id := range sortedKeys(c.mem.removals) {
		a := c.mem.removals[id]
		if !a.requestedByMember || now.SinceMin(a.at) > c.timing.MinElection {
			continue
		}
		err := c.ReconfigureConfirmed(now, Change{Kind: ChangeDemote, Member: Member{ID: id}})
		if err == nil {
			return
		}
	}
}
