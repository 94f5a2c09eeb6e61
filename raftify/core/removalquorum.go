package core

import (
	"fmt"
	"slices"
)

// pendingRemoval is a requested removal of a vote. It waits until the remaining voters have answered heartbeat seq.
type pendingRemoval struct {
	kind              ChangeKind
	seq               uint64
	at                Instant
	requestedByMember bool // a Leave: it is carried out as soon as they have answered
}

// ReconfigureConfirmed is Reconfigure for requested changes. It removes a vote only when a majority of the remaining
// voters has answered a heartbeat that was sent after the request. Earlier answers are not enough. A voter may have
// failed a moment ago, and without both that voter and the removed one the next configuration might never have a
// majority (R16).
//
// ReconfigureConfirmed returns ErrReconfiguring until the voters have answered, and must then be called again. It
// returns ErrUnsafe if they do not answer within an election timeout.
//
// An automatic demotion does not need this check, because it removes only a voter that has been silent for long.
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

// confirmRemoval sends a heartbeat to the voters of the next configuration, and returns nil when a majority of them
// has answered it.
func (c *Core) confirmRemoval(now Instant, ch Change, next Configuration) error {
	id := ch.Member.ID
	a, ok := c.mem.removals[id]
	// This is a new request, or the caller has abandoned the earlier one, whose answers are too old by now.
	if !ok || a.kind != ch.Kind || now.SinceMin(a.at) > 2*c.timing.MinElection {
		if !c.quorumActive(now, next) {
			return ErrUnsafe
		}
		a = pendingRemoval{kind: ch.Kind, seq: c.hbSeq + 1, at: now}
		c.mem.removals = setBounded(c.mem.removals, id, a)
		c.broadcastHeartbeat(now)
	}
	// An outdated voter answers heartbeats but cannot acknowledge new data, so it cannot make up for the removed one.
	// Its answer counts only if the removed voter is outdated as well: then the change makes nothing worse.
	outdatedCounts := c.hook.Outdated(id)
	n := 0
	for _, v := range next.Voters() {
		if v == c.hs.ID {
			n++
			continue
		}
		answered := c.acks[v].received && c.acks[v].seq >= a.seq
		if answered && (outdatedCounts || !c.hook.Outdated(v)) {
			n++
		}
	}
	switch {
	case n >= next.Majority():
		delete(c.mem.removals, id)
		return nil
	case now.SinceMin(a.at) > c.timing.MinElection:
		delete(c.mem.removals, id)
		return ErrUnsafe
	}
	return fmt.Errorf(
		"%w: %d of the %d remaining voters have responded so far", ErrReconfiguring, n, len(next.Voters()))
}

// finishLeaves carries out a pending Leave if the remaining voters have answered.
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
