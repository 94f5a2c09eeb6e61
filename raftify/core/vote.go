package core

import (
	"fmt"
	"time"
)

// An election has four steps:
//
//  1. preCampaign asks the voters whether they would vote for this node.
//  2. campaign raises the term and writes this node's own vote. onSelfVoteDurable then requests the others.
//  3. stepVote grants a vote. The answer carries a report of the voter's data.
//  4. maybeBecomeLeader makes the node the leader, and starts the takeover with the reports of its majority.

// preCampaign starts a pre-vote: the node asks whether it could win, without raising any term. A node that is cut off
// therefore stays in its term, and does not depose a working leader when it returns (R4).
func (c *Core) preCampaign(now Instant) {
	c.role = RolePreCandidate
	c.yielded = false
	c.preCampaignAt = now
	if c.leader != "" {
		c.leader = ""
		c.emitEvent(Event{Kind: EventLeader})
	}
	reason := "no heartbeat in time"
	switch {
	case c.stickinessLifted:
		reason = "the leader has exited"
	case c.unreachable:
		reason = "the leader's host refuses connections"
	}
	c.emitEvent(Event{Kind: EventRole, Detail: reason})
	c.notifyHook(now)
	c.startPreVoteRound(now)
}

// startPreVoteRound starts a new round of pre-votes. It discards the old grants, because those voters may have a leader
// again. A round lasts MinElection, so answers may take that long.
func (c *Core) startPreVoteRound(now Instant) {
	c.roundSeq++
	c.roundStart = now
	c.grants = map[NodeID]bool{}
	c.sendPreVotes(now)
}

// sendPreVotes asks each voter that has not granted this round yet, this node included.
func (c *Core) sendPreVotes(now Instant) {
	c.resend = now
	// This node is a voter like any other: while it is sticky, it must not count itself. The leader's lease may rest on
	// its acknowledgement (R6).
	if !c.isSticky(now) {
		c.grants[c.hs.ID] = true
	}
	cfg := c.hs.Cfg
	for _, id := range cfg.Voters() {
		if id != c.hs.ID && !c.grants[id] {
			c.sendWhenDurable(id, Message{
				Type: MsgPreVote, NextTerm: c.hs.Term + 1, Seq: c.roundSeq, Cfg: &cfg,
				ExitNotice: c.notice,
			}, false)
		}
	}
	c.maybeStartElection(now)
}

// preVoteInterval returns how long to wait before the pre-votes are repeated. After the loss of a leader all voters
// stop being sticky at about the same time, some a moment after this node.
func (c *Core) preVoteInterval(now Instant) time.Duration {
	if now.SinceMin(c.preCampaignAt) < c.timing.Heartbeat {
		return c.campaignStagger()
	}
	return c.timing.Heartbeat
}

// maybeStartElection starts the real election once a majority has granted the pre-vote.
func (c *Core) maybeStartElection(now Instant) {
	if len(c.grants) >= c.hs.Cfg.Majority() && c.yieldTimer.expired(now) {
		c.campaign(now, 0)
	}
}

// yieldToSmallerID lets a node with a smaller id campaign first, after this node has granted it a pre-vote. When a
// leader fails, two followers may time out at the same moment, grant each other's pre-votes, and split the votes. The
// delay is short and happens once for each pre-candidacy, so it does no harm if the other node cannot win.
func (c *Core) yieldToSmallerID(now Instant, other NodeID) {
	if other > c.hs.ID {
		return
	}
	if c.role == RolePreCandidate && c.yielded {
		return
	}
	c.yielded = c.role == RolePreCandidate
	c.yieldTimer = timer{now, 2 * c.campaignSlot()}
}

// stepPreVote answers whether this node would vote for the sender in the next term. It changes neither the term nor the
// vote, so it may grant pre-votes to several nodes. A refusal is answered too: the term in its header corrects a sender
// that is behind (R2, R4).
func (c *Core) stepPreVote(now Instant, m Message) error {
	grant := false
	switch {
	case m.NextTerm <= c.hs.Term:
		c.reportVoteRefused(m.From, "pre-vote for term %d", m.NextTerm)
	case m.Cfg == nil || m.Cfg.Version.Compare(c.hs.Cfg.Version) < 0:
		// The vote would be refused as well, see stepVote. The sender gets the newer configuration for its next
		// attempt.
		c.reportVoteRefused(m.From, "pre-vote with an older configuration")
		c.sendTerm(m.From)
	case c.isStickyAgainst(now, m.From):
		c.reportVoteRefused(m.From, "pre-vote while %s", c.stickyReason())
	case c.startupCheck.on:
		c.reportVoteRefused(m.From, "pre-vote during the check of this directory")
	default:
		grant = true
		c.yieldToSmallerID(now, m.From)
		c.postponeCampaignAfterExit(now)
	}
	c.sendWhenDurable(m.From, Message{Type: MsgPreVoteResp, NextTerm: m.NextTerm, Seq: m.Seq, OK: grant}, false)
	return nil
}

// postponeCampaignAfterExit gives another node time to win, after this follower has granted it a pre-vote. When the
// leader has exited, the voters' turns are only moments apart, so this node would otherwise campaign during the other
// node's election.
func (c *Core) postponeCampaignAfterExit(now Instant) {
	if !c.leaderSeemsDown() || c.role != RoleFollower || c.fitness == Unable {
		return
	}
	// A node that cannot win repeats its pre-votes for ever. So this node waits only once: if the timer has this
	// duration already, it is not started again.
	wait := c.timing.Heartbeat + c.campaignStagger()*time.Duration(c.campaignOrder(""))
	if c.timer.after != wait {
		c.timer = timer{now, wait}
	}
}

// stickyReason explains for logs why this node is sticky.
func (c *Core) stickyReason() string {
	switch c.leader {
	case "":
		return "sticky since its start"
	case c.hs.ID:
		return "leading with a quorum"
	}
	return "sticky to leader " + string(c.leader)
}

// reportVoteRefused reports a refused pre-vote or vote to the driver's log.
func (c *Core) reportVoteRefused(who NodeID, format string, args ...any) {
	c.emitEvent(Event{Kind: EventVoteRefused, Peer: who, Detail: fmt.Sprintf(format, args...)})
}

// stepPreVoteResp counts a granted pre-vote.
func (c *Core) stepPreVoteResp(now Instant, m Message) {
	if c.role != RolePreCandidate || !m.OK {
		return
	}
	// The answer belongs to an earlier round. Its sender may have a leader again.
	if m.Seq != c.roundSeq || m.NextTerm != c.hs.Term+1 {
		return
	}
	if !c.hs.Cfg.IsVoter(m.From) {
		return
	}
	c.grants[m.From] = true
	c.maybeStartElection(now)
}

// campaign raises the term and votes for this node. transferOf is the term whose leader has asked this node to
// campaign, or 0.
//
// The other votes are requested only when the local vote is durable, see onSelfVoteDurable. Otherwise the node could
// crash, forget its vote, and vote for another node in a term in which it has counted itself (R6).
func (c *Core) campaign(now Instant, transferOf Term) {
	// A sticky node refuses its vote to everybody, itself included, because a lease may rest on it (R6). A transfer is
	// the exception: the leader has given up its lease before it asked (R22).
	isTransfer := transferOf != 0 && transferOf == c.hs.Term
	if c.isSticky(now) && !isTransfer {
		return
	}
	term := c.hs.Term + 1
	if !isTransfer { // the voters end their stickiness only for the very next term (R22)
		term = max(term, c.opt.MinTerm)
	}
	c.setTerm(now, term, "campaigning")
	c.setVote(Vote{Kind: VoteFor, ID: c.hs.ID})
	c.nextWrite.ownVote = c.hs.Term
	c.role = RoleCandidate
	c.transferOf = transferOf
	c.candidacyLimit = c.randTimeout()
	c.voteRefused = false
	c.candidacyTimer = timer{now, c.withBackoff(c.candidacyLimit)}
	c.resend = now
	c.emitEvent(Event{Kind: EventRole})
	c.notifyHook(now)
}

// onSelfVoteDurable counts the candidate's own vote, with its report, and requests the others. A single voter wins
// here.
func (c *Core) onSelfVoteDurable(now Instant) {
	if c.role != RoleCandidate || c.votes != nil {
		return
	}
	c.votes = map[NodeID][]byte{c.hs.ID: c.hook.Report()}
	c.emitEvent(Event{Kind: EventVoteGranted, Peer: c.hs.ID})
	c.requestVotes()
	c.maybeBecomeLeader(now)
}

// requestVotes asks each voter whose vote is still missing.
func (c *Core) requestVotes() {
	cfg := c.hs.Cfg
	for _, id := range cfg.Voters() {
		if _, ok := c.votes[id]; !ok {
			c.sendWhenDurable(id,
				Message{Type: MsgVote, Cfg: &cfg, TransferOf: c.transferOf, ExitNotice: c.notice}, false)
		}
	}
}

// stepVote answers a vote request (R5). As in Raft, a node votes at most once in a term, and the vote is durable before
// the answer leaves. Any two majorities share a voter, so a term has at most one leader.
//
// Unlike in Raft, the voter does not compare its data with the candidate's. It reports its data with the vote, and the
// winner fetches what it lacks, see maybeBecomeLeader.
func (c *Core) stepVote(now Instant, m Message) error {
	if m.Cfg == nil {
		return dropErrorf("vote request without a configuration")
	}
	// This directory may be a stale copy, which has forgotten an earlier vote in this term (R3.7).
	if c.startupCheck.on {
		c.reportVoteRefused(m.From, "vote for term %d during the check of this directory", m.Term)
		c.sendWhenDurable(m.From, Message{Type: MsgVoteResp}, false)
		return nil
	}

	// Stickiness is judged before the term rises, because setTerm forgets the leader. It does not apply if the leader
	// of this node's term has handed over to the sender: that leader has given up its lease (R22). The lease of a later
	// leader is not affected, since the exception holds for this one term only.
	isTransfer := m.TransferOf > 0 && m.TransferOf == c.hs.Term && m.Term == c.hs.Term+1
	sticky := c.isStickyAgainst(now, m.From) && !isTransfer
	if m.Term > c.hs.Term && sticky {
		// This node does not even adopt the higher term. Its next answer to the leader would carry that term, and
		// depose a leader that works (R2).
		c.reportVoteRefused(m.From, "vote for term %d while %s", m.Term, c.stickyReason())
		c.sendWhenDurable(m.From, Message{Type: MsgVoteResp}, false)
		return nil
	}
	if m.Term > c.hs.Term {
		c.setTerm(now, m.Term, "vote request from "+string(m.From))
	}

	// A vote that was given is confirmed again, sticky or not, because the first answer may have been lost. If this
	// node has become sticky to another leader of the same term since, that leader has won the term already and the
	// sender cannot win it.
	again := c.hs.Vote.Kind == VoteFor && c.hs.Vote.ID == m.From
	free := c.hs.Vote.Kind == VoteNone
	switch {
	case m.Term < c.hs.Term:
		c.reportVoteRefused(m.From, "vote for old term %d", m.Term)
	case m.Cfg.Version.Compare(c.hs.Cfg.Version) < 0:
		// This takes the place of Raft's comparison of logs. A candidate with an outdated configuration would count a
		// majority of the wrong voters. A configuration is replaced only when a majority has it (R14), and that
		// majority refuses such a candidate here.
		c.reportVoteRefused(m.From, "vote with an older configuration")
		c.sendTerm(m.From)
	case sticky && free:
		// Another message has raised the term before this request. The old leader's lease may still be valid.
		c.reportVoteRefused(m.From, "vote for term %d while %s", m.Term, c.stickyReason())
	case !again && !free:
		c.reportVoteRefused(m.From, "vote for term %d was given to %v", m.Term, c.hs.Vote)
	default:
		if !again {
			c.grantVote(now, m.From)
		}
		c.sendWhenDurable(m.From, Message{Type: MsgVoteResp, OK: true}, true)
		return nil
	}
	c.sendWhenDurable(m.From, Message{Type: MsgVoteResp}, false)
	return nil
}

// grantVote gives the vote of this term to a candidate. This node also starts a new election timeout and ends its own
// pre-vote, so that it does not interrupt the node that it has voted for.
func (c *Core) grantVote(now Instant, candidate NodeID) {
	c.setVote(Vote{Kind: VoteFor, ID: candidate})
	c.resetTimer(now)
	if c.role == RolePreCandidate {
		c.clearRole()
		c.role = c.idleRole()
	}
	c.emitEvent(Event{Kind: EventVoteGranted, Peer: candidate})
	c.notifyHook(now)
}

// stepVoteResp records a vote of the current term. A winner still collects votes during its takeover, because it may
// need another majority, see CmdMoreVotes.
func (c *Core) stepVoteResp(now Instant, m Message) {
	if c.role != RoleCandidate && !c.takingOver {
		return
	}
	// No vote counts before the local one is durable, and only the votes of this node's own configuration count (R6).
	if c.votes == nil || !c.hs.Cfg.IsVoter(m.From) {
		return
	}
	if !m.OK {
		// Usually the voter has given its vote of this term to another node. The doubled limit of a candidacy is meant
		// for slow voters, not for a split vote, so tickCandidate now uses the plain limit. Otherwise the only node
		// that reaches a majority could wait half a minute in a term that it cannot win (I14).
		c.voteRefused = true
		return
	}
	if _, dup := c.votes[m.From]; dup {
		return
	}
	c.votes[m.From] = m.Attachment
	if c.takingOver {
		c.reportLateVotes(now)
		return
	}
	c.maybeBecomeLeader(now)
}

// reportLateVotes passes votes to the hook that came after the majority, if the hook has asked for them.
func (c *Core) reportLateVotes(now Instant) {
	if c.wantsMoreVotes && len(c.votes) > c.votesReported {
		c.votesReported = len(c.votes)
		c.hook.Elected(now, c.hs.Term, c.voteReports())
	}
}

// voteReports returns the reports of all votes so far, sorted by voter.
func (c *Core) voteReports() []Report {
	out := make([]Report, 0, len(c.votes))
	for _, id := range sortedKeys(c.votes) {
		out = append(out, Report{From: id, Attachment: c.votes[id]})
	}
	return out
}

// maybeBecomeLeader makes this node the leader once a majority has voted for it, and starts the takeover (R6).
//
// The voters did not compare data, so the winner may lack committed data. But all that an earlier leader could commit
// is on a majority, and so on at least one of these voters. They wrote their reports after they had moved to this term,
// when they could no longer acknowledge anything to an earlier leader. So the best report covers all of it. The
// takeover adopts that data:
//
//  1. Hook.Elected passes the reports to the application, which fetches the best data.
//  2. The application queues the write of that data, and sends CmdTakeoverWriting. The core labels its configuration
//     with the new term.
//  3. Hook.TakeoverDurable reports that the label is durable.
//  4. The application sends CmdTakeoverDone. Only then does the node act as the leader.
func (c *Core) maybeBecomeLeader(now Instant) {
	if len(c.votes) < c.hs.Cfg.Majority() {
		return
	}
	votes := c.votes
	reports := c.voteReports()
	c.clearRole()
	c.role = RoleLeader
	c.leader = c.hs.ID
	c.takingOver = true
	c.votes = votes
	c.votesReported = len(votes)
	c.electedAt = now
	c.progressAt = now
	c.acks = map[NodeID]ackState{}
	c.emitEvent(Event{Kind: EventElected})
	c.notifyHook(now)
	c.hook.Elected(now, c.hs.Term, reports)
	// Heartbeats begin before the takeover is done. It may take long, and the voters must not time out meanwhile.
	c.broadcastHeartbeat(now)
}
