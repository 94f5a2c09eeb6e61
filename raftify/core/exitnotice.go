package core

import (
	"fmt"
	"time"
)

// Most leaders fail because their process ends, not their machine. The voters can then elect a successor before the
// election timeout, on one of two signs (R23). An exit notice is a proof, and ends stickiness at once. A refused
// connection is only a hint, and shortens stickiness to the length of the lease.

// ExitNotice states that one run of a node has ended, so this process will never use a lease again (R23). It stays
// true, so it may arrive late, repeatedly and from any node. The core cannot check that it is true. Sig is the
// evidence, made with the node's own key. The driver removes an ExitNotice with a wrong signature from a message
// before it calls Step.
type ExitNotice struct {
	ID            NodeID
	Inc           Inc
	Boot, Session uint64
	Sig           []byte // never modified once the core has the notice
}

// String names the run, for logs.
func (n ExitNotice) String() string { return fmt.Sprintf("run %d of %s (%v)", n.Boot, n.ID, n.Inc) }

// nodeRun identifies one run of a node.
type nodeRun struct {
	id            NodeID
	inc           Inc
	boot, session uint64
}

// highWaterMark returns what a notice proves about its node: that the run existed.
func (n ExitNotice) highWaterMark() HighWaterMark {
	return HighWaterMark{ID: n.ID, Inc: n.Inc, Boot: n.Boot, Session: n.Session}
}

// exitedRun is the latest run of a node that has an exit notice.
type exitedRun struct {
	ExitNotice
	at Instant
}

// ExitNotice returns the notice for the current run of this node, without a signature.
func (c *Core) ExitNotice() ExitNotice {
	return ExitNotice{ID: c.hs.ID, Inc: c.hs.Inc, Boot: c.hs.Boot, Session: c.opt.Session}
}

// provesExit reports whether a notice proves that run s has ended. Only the notice of that very run does. A higher boot
// number proves nothing: a copy that has joined again repeats the lower ones (R26.10).
func (c *Core) provesExit(d ExitNotice, s nodeRun) bool {
	if d.ID != s.id || d.Inc != s.inc {
		return false
	}
	return d.Boot == s.boot && d.Session == s.session
}

// onExitNotice handles a verified notice. direct means that the notice arrived by itself, so this node may campaign at
// once. Otherwise it was part of a vote request, and the sender of that request goes first.
func (c *Core) onExitNotice(now Instant, d ExitNotice, direct bool) error {
	if d.ID == c.hs.ID {
		if d.highWaterMark() != (HighWaterMark{ID: c.hs.ID, Inc: c.hs.Inc, Boot: c.hs.Boot, Session: c.opt.Session}) {
			return dropErrorf("exit notice for another run of this node")
		}
		// The notice is false. Other nodes may not be sticky to this run any more, so its lease is not safe. They also
		// ignore its messages from now on, so only a restart helps.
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
	last := c.peerRecordFor(d.ID, d.Inc)
	lastRun := HighWaterMark{ID: d.ID, Inc: d.Inc, Boot: last.Boot, Session: last.Session}
	if d.highWaterMark().StaleReason(lastRun) != "" {
		return dropErrorf("exit notice for %v, which has since restarted", d)
	}
	g, ok := c.exitedRuns[d.ID]
	isNew := !ok || g.Inc != d.Inc || g.Boot < d.Boot
	if isNew {
		if c.exitedRuns == nil {
			c.exitedRuns = map[NodeID]exitedRun{}
		}
		c.exitedRuns[d.ID] = exitedRun{d, now}
		c.emitEvent(Event{Kind: EventExitNotice, Peer: d.ID, Seq: d.Boot})
		s := last.HighWaterMark
		s.Boot = d.Boot
		s.Session = d.Session
		// The run may have ended before any of its messages arrived here. It is remembered all the same, so that a
		// stale copy cannot start with the same boot number (R3.3).
		_ = c.checkRun(s)
	}
	// Only a notice for the very run that sent the last heartbeat ends stickiness. A notice for an earlier run of the
	// same node proves nothing about the current lease (R23).
	if c.stickinessLifted || !c.provesExit(d, c.stickyTo) {
		return nil
	}
	c.stickinessLifted = true
	c.notice = &d
	c.campaignAfterExit(now, d.ID, direct)
	return nil
}

// campaignAfterExit sets the timer for a campaign, after a sign that the leader has exited. This node campaigns as
// soon as it is not sticky any more.
func (c *Core) campaignAfterExit(now Instant, id NodeID, direct bool) {
	if c.role == RolePreCandidate {
		c.sendPreVotes(now)
		return
	}
	if !c.mayCampaignEarly() {
		return
	}
	// This node follows a newer leader already.
	if c.leader != id && c.leader != "" {
		return
	}
	c.timer = timer{now, time.Duration(c.campaignOrder(id)) * c.campaignStagger()}
	if left := c.stickyTimeLeft(now); left > 0 {
		// The other voters received the last heartbeat at about the same time, so they are sticky for about as long.
		c.timer.after += left + c.timing.Epsilon
	}
	if !direct {
		// Another node is campaigning already. This node waits for one more pass through all turns.
		c.timer.after += c.campaignStagger() * time.Duration(len(c.hs.Cfg.Members))
	}
	c.maybeCampaign(now)
}

// mayCampaignEarly reports whether this node is one of those that campaign before the election timeout when the leader
// has exited. A node that is Unable is not: it must campaign last (R24).
func (c *Core) mayCampaignEarly() bool {
	return c.role == RoleFollower && c.isVoter() && c.fitness != Unable
}

// campaignOrder returns this node's place among the voters that campaign after the loss of a leader. They campaign in
// the order of their ids, so that they do not split the votes. CampaignDelay puts nodes that are behind after the
// others.
func (c *Core) campaignOrder(lost NodeID) int {
	n := 0
	for _, id := range c.hs.Cfg.Voters() {
		if id < c.hs.ID && id != lost {
			n++
		}
	}
	return n
}

// campaignStagger returns the delay between the turns of two voters after a leader's exit. It is the interval at which
// a driver ticks.
func (c *Core) campaignStagger() time.Duration { return c.timing.Heartbeat / 4 }

// maybeCampaign starts the election after a leader's exit, when it is this node's turn.
func (c *Core) maybeCampaign(now Instant) {
	if !c.leaderSeemsDown() || !c.mayCampaignEarly() {
		return
	}
	if !c.campaignHoldoff.expired(now) || !c.mayCampaign() {
		return
	}
	// For each degree of unfitness this node lets all other members have their turn first. A node that is behind does
	// so once. That is only a moment, because it may be behind by a single write that is not done yet.
	turns := int(c.fitness)
	if c.hook.CampaignDelay() > 0 {
		turns = max(turns, 1)
	}
	wait := c.timer.after + c.campaignStagger()*time.Duration(turns*len(c.hs.Cfg.Members))
	if now.SinceMin(c.timer.start) >= wait {
		c.preCampaign(now)
	}
}

// Suspect reports that the leader's host refused a connection just now. Until the next heartbeat this node is sticky
// for Timing.Lease after its last contact, instead of MinElection, and then it campaigns (R23). A firewall that
// rejects connections looks the same, so every lease has to end before that.
func (c *Core) Suspect(now Instant, id NodeID) {
	isLeader := id != "" && id == c.leader
	if isLeader && c.role == RoleFollower && !c.leaderSeemsDown() {
		c.unreachable = true
		c.emitEvent(Event{Kind: EventSuspected, Peer: id})
		c.campaignAfterExit(now, id, true)
	}
	c.runCommands(now)
}

// recordLeaderContact records a heartbeat. From now on this node is sticky to the run that sent it. Earlier signs of an
// exit no longer apply, because the answer to this heartbeat extends a lease.
func (c *Core) recordLeaderContact(now Instant, h Header) {
	c.lastContact = now
	c.stickyTo = nodeRun{h.From, h.Inc, h.Boot, h.Session}
	c.stickinessLifted = false
	c.notice = nil
	c.unreachable = false
}

// isFromExitedRun reports whether a message is from a run that has an exit notice. Such a message is ignored: a delayed
// heartbeat would make this node sticky to a dead leader again (R23). If the run still sends messages after an election
// timeout, the notice was false, and the operator gets an alarm.
func (c *Core) isFromExitedRun(now Instant, h Header) bool {
	g, ok := c.exitedRuns[h.From]
	sameRun := g.Inc == h.Inc && g.Boot == h.Boot && g.Session == h.Session
	if !ok || !sameRun {
		return false
	}
	if now.SinceMin(g.at) >= c.timing.MinElection {
		c.emitEvent(Event{
			Kind: EventAlarm, Peer: h.From, Seq: h.Boot,
			Detail: fmt.Sprintf("%s is still sending messages after its exit notice; a process other than its "+
				"supervisor may have sent the notice", h.From),
		})
	}
	return true
}
