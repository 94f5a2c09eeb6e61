package core

import "fmt"

// pendingRemoval is a request to demote or remove a voter. It is waiting for a majority of the remaining voters to
// prove that they are alive, by acknowledging the heartbeat with the sequence number [pendingRemoval.seq].
type pendingRemoval struct {
	kind              ChangeKind
	seq               uint64
	at                Instant
	requestedByMember bool // the voter itself asked to leave, so [Core.finishLeaves] completes the change
}

// confirmRemoval checks that the voters in next, the configuration that would result from ch, are alive. If isNew is
// true, the caller must send the heartbeat with the sequence number round. err is nil once a majority of those voters
// has acknowledged that heartbeat.
func (a *autopilot) confirmRemoval(v clusterView, ch Change, next Configuration, round uint64) (isNew bool, err error) {
	id := ch.Member.ID
	r, ok := a.removals[id]
	// Ask for a fresh heartbeat if this is a new request. Also do so if an earlier request was abandoned, because its
	// acknowledgements no longer show that the voters are alive.
	isNew = !ok || r.kind != ch.Kind || v.now.SinceMin(r.at) > 2*a.timeout
	if isNew {
		responding := func(voter NodeID) bool {
			m, _ := v.member(voter)
			return voter == v.leader || m.responding
		}
		if !next.HasQuorum(responding) {
			return false, ErrUnsafe
		}
		r = pendingRemoval{kind: ch.Kind, seq: round, at: v.now}
		a.removals = setBounded(a.removals, id, r)
	}
	// An outdated voter (see [Hook.Outdated]) responds to heartbeats but cannot acknowledge new data, so it normally
	// does not count towards the remaining majority. It does count if the voter being removed is outdated too, because
	// removing that voter makes nothing worse.
	removed, _ := v.member(id)
	confirmed := func(voter NodeID) bool {
		m, _ := v.member(voter)
		return voter == v.leader || m.ack.seq >= r.seq && (removed.outdated || !m.outdated)
	}
	switch {
	case next.HasQuorum(confirmed):
		delete(a.removals, id)
		return isNew, nil
	case v.now.SinceMin(r.at) > a.timeout:
		delete(a.removals, id)
		return isNew, ErrUnsafe
	}
	return isNew, fmt.Errorf("%w: %d of the %d remaining voters have responded so far",
		ErrReconfiguring, next.CountVoters(confirmed), len(next.Voters()))
}

// recordLeave records that the voter id has itself requested its pending demotion, if there is one.
func (a *autopilot) recordLeave(id NodeID) {
	if r, ok := a.removals[id]; ok {
		r.requestedByMember = true
		a.removals[id] = r
	}
}

// pendingLeaves returns the voters that have asked to leave within the last election timeout, sorted.
func (a *autopilot) pendingLeaves(now Instant) (ids []NodeID) {
	for _, id := range sortedKeys(a.removals) {
		if r := a.removals[id]; r.requestedByMember && now.SinceMin(r.at) <= a.timeout {
			ids = append(ids, id)
		}
	}
	return ids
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
	ms, err := c.hs.Cfg.nextMembers(c.hs.ID, ch)
	if err != nil {
		return err
	}
	if next := NewConfig(c.hs.Cfg.Version, ms); c.hs.Cfg.IsVoter(ch.Member.ID) && !next.IsVoter(ch.Member.ID) {
		isNew, err := c.autopilot.confirmRemoval(c.clusterView(now), ch, next, c.tracker.nextRound())
		if isNew {
			c.broadcastHeartbeat(now)
		}
		if err != nil {
			return err
		}
	}
	return c.Reconfigure(now, ch)
}

// finishLeaves demotes a voter that has asked to leave, once a majority of the remaining voters has acknowledged a
// heartbeat sent after the request.
func (c *Core) finishLeaves(now Instant) {
	for _, id := range c.autopilot.pendingLeaves(now) {
		if c.ReconfigureConfirmed(now, Change{Kind: ChangeDemote, Member: Member{ID: id}}) == nil {
			return
		}
	}
}
