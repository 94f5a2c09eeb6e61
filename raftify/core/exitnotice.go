package core

import (
	"fmt"
	"time"
)

// Most leader failures are process exits, after which the machine keeps running. This file lets the voters elect a
// successor without waiting for the election timeout, based on one of two signs (R23):
//
//   - An [ExitNotice] proves that the process has exited, so the voters may vote immediately.
//   - A refused connection only suggests it, so they must still wait until the leader's lease has expired.

// ExitNotice states that a particular process of a node has exited, and so will never use its lease again (R23). That
// remains true forever, so a notice may arrive late, more than once, and from any node.
//
// The core cannot verify the claim, and relies on [ExitNotice.Sig], a signature made with the node's own key. The
// driver must remove a notice with an invalid signature from a message before it calls [Core.Step].
type ExitNotice struct {
	ID            NodeID
	Inc           Inc
	Boot, Session uint64
	Sig           []byte // must not be modified once the core has the notice
}

// String describes the process that has exited, for logs.
func (n ExitNotice) String() string { return fmt.Sprintf("run %d of %s (%v)", n.Boot, n.ID, n.Inc) }

// highWaterMark converts the notice to a [HighWaterMark], for use in detecting restored data directories. The result
// only identifies the exited process and its boot number, because a notice says nothing about terms or data.
func (n ExitNotice) highWaterMark() HighWaterMark {
	return HighWaterMark{ID: n.ID, Inc: n.Inc, Boot: n.Boot, Session: n.Session}
}

// ExitNotice returns an unsigned notice for the current process. It must not be sent until the process has exited.
func (c *Core) ExitNotice() ExitNotice {
	return ExitNotice{ID: c.hs.ID, Inc: c.hs.Inc, Boot: c.hs.Boot, Session: c.opt.Session}
}

// onExitNotice handles a notice that a node's process has exited. The signature has already been verified. If the
// process was the current leader, this node becomes willing to vote immediately, and schedules its own campaign.
//
// direct is true if the notice arrived in a message of its own. If it was attached to a vote request instead, this node
// campaigns later, to let that candidate go first.
//
// A notice that arrives after a message from a later run is dropped, and the voter then waits for its timeout. No
// notice arrives if the supervisor itself is killed. Its worker then shuts down gracefully, which can take seconds
// (R23).
func (c *Core) onExitNotice(now Instant, d ExitNotice, direct bool) error {
	if d.ID == c.hs.ID {
		if d.highWaterMark() != (HighWaterMark{ID: c.hs.ID, Inc: c.hs.Inc, Boot: c.hs.Boot, Session: c.opt.Session}) {
			return dropErrorf("exit notice for another run of this node")
		}
		// The notice claims that this very process has exited. Nodes that accept the notice may vote for another
		// candidate immediately, so this node must step down to give up its lease. Those nodes will also ignore its
		// messages until it is restarted.
		c.alarm(
			"R23: received an exit notice for this process, which is still running: check for a second supervisor or " +
				"a stolen notice")
		c.stepDown(now, "an exit notice for this run was received", 2)
		return nil
	}
	m, ok := c.hs.Cfg.Member(d.ID)
	if !ok || m.Inc != d.Inc {
		return dropErrorf("exit notice for %v, which is not a member", d)
	}
	last := c.stale.peerRecordFor(d.ID, d.Inc)
	lastRun := HighWaterMark{ID: d.ID, Inc: d.Inc, Boot: last.Boot, Session: last.Session}
	if d.highWaterMark().StaleReason(lastRun) != "" {
		return dropErrorf("exit notice for %v, which has since restarted", d)
	}
	if c.stale.recordExit(now, d) {
		c.emitEvent(Event{Kind: EventExitNotice, Peer: d.ID, Seq: d.Boot})
		s := last.HighWaterMark
		s.Boot = d.Boot
		s.Session = d.Session
		// Record the boot number of the exited process, even if none of its messages reached this node. A restored
		// backup that starts with the same boot number can then be detected (R3.3).
		_ = c.checkRun(s)
	}
	if c.contact.recordExit(d) {
		c.campaignAfterExit(now, d.ID, direct)
	}
	return nil
}

// campaignAfterExit schedules an early campaign, after a sign that the leader id has exited. The campaign starts once
// that leader's lease can no longer be valid, and it is this node's turn (see [Core.campaignOrder]).
func (c *Core) campaignAfterExit(now Instant, id NodeID, direct bool) {
	if c.role == RolePreCandidate {
		c.sendPreVotes(now)
		return
	}
	if !c.mayCampaignEarly() {
		return
	}
	// This node already follows a different leader, so no election is needed.
	if c.leader != id && c.leader != "" {
		return
	}
	c.timer = timer{now, time.Duration(c.campaignOrder(id)) * c.campaignStagger()}
	if left := c.contact.stickyTimeLeft(now, c.timing); left > 0 {
		// Wait until this node is willing to vote again. The other voters received the last heartbeat at about the same
		// time, so they would refuse an earlier request too.
		c.timer.after += left + c.timing.Epsilon
	}
	if !direct {
		// The notice came with a vote request, so another node is already campaigning. Give it time to win, by waiting
		// one extra turn per member.
		c.timer.after += c.campaignStagger() * time.Duration(len(c.hs.Cfg.Members))
	}
	c.maybeCampaign(now)
}

// mayCampaignEarly reports whether this node may campaign before its election timeout when the leader seems to have
// exited. A node whose fitness is [Unable] may not, because it must campaign after all others (R24).
func (c *Core) mayCampaignEarly() bool {
	return c.role == RoleFollower && c.isVoter() && c.fitness != Unable
}

// campaignOrder returns how many voters campaign before this node after the leader named by lost has failed. Voters
// campaign in the order of their ids, so that they do not split the vote. The delays for nodes that are behind or unfit
// are added separately.
func (c *Core) campaignOrder(lost NodeID) int {
	n := 0
	for _, id := range c.hs.Cfg.Voters() {
		if id < c.hs.ID && id != lost {
			n++
		}
	}
	return n
}

// campaignStagger returns the delay between the campaigns of two successive voters after the leader has exited. It is a
// quarter of a heartbeat interval, which is how often a driver calls [Core.Tick].
func (c *Core) campaignStagger() time.Duration { return c.timing.Heartbeat / 4 }

// maybeCampaign starts a pre-vote before the election timeout, if the leader seems to have exited and it is this node's
// turn to campaign.
func (c *Core) maybeCampaign(now Instant) {
	if !c.contact.leaderSeemsDown() || !c.mayCampaignEarly() {
		return
	}
	if !c.campaignHoldoff.expired(now) || !c.mayCampaign() {
		return
	}
	// Let better candidates go first, by waiting one round for each level of [Fitness] below [Fit]. A round is the time
	// in which every member gets a turn to campaign. A node whose data is behind waits for at least one round.
	turns := int(c.fitness)
	if c.hook.CampaignDelay() > 0 {
		turns = max(turns, 1)
	}
	wait := c.timer.after + c.campaignStagger()*time.Duration(turns*len(c.hs.Cfg.Members))
	if now.SinceMin(c.timer.start) >= wait {
		c.preCampaign(now)
	}
}

// Suspect tells the core that the host of the node id has just refused a connection. If that node is the leader, it has
// probably exited. This node then votes and campaigns once [Timing.Lease] has passed since the last heartbeat, instead
// of waiting for [Timing.MinElection]. The next heartbeat clears the suspicion (R23).
//
// The node cannot vote any earlier, because the leader may be alive, holding its lease behind a firewall that rejects
// connections.
func (c *Core) Suspect(now Instant, id NodeID) {
	isLeader := id != "" && id == c.leader
	if isLeader && c.role == RoleFollower && !c.contact.leaderSeemsDown() {
		c.contact.unreachable = true
		c.emitEvent(Event{Kind: EventSuspected, Peer: id})
		c.campaignAfterExit(now, id, true)
	}
	c.runCommands(now)
}

// isFromExitedRun reports whether a message comes from a process that is known to have exited (see [ExitNotice]). Such
// messages must be ignored, or a delayed heartbeat would make this node wait for a dead leader again (R23).
//
// If messages still arrive an election timeout after the notice, the notice was probably false, so isFromExitedRun
// raises an alarm.
func (c *Core) isFromExitedRun(now Instant, h Header) bool {
	at, exited := c.stale.exitedAt(h)
	if exited && now.SinceMin(at) >= c.timing.MinElection {
		c.emitEvent(Event{
			Kind: EventAlarm, Peer: h.From, Seq: h.Boot,
			Detail: fmt.Sprintf("%s is still sending messages after its exit notice; a process other than its "+
				"supervisor may have sent the notice", h.From),
		})
	}
	return exited
}
