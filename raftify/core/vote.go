package core

import (
	"fmt"
	"time"
)

// An election has four steps:
//
//  1. [Core.preCampaign] asks the voters whether they would vote for this node.
//  2. [Core.campaign] starts a new term and writes this node's own vote to disk. [Core.onSelfVoteDurable] then requests
//     the other votes.
//  3. Each voter decides in [Core.stepVote]. A granted vote includes a report that describes the voter's data.
//  4. [Core.maybeBecomeLeader] makes the candidate the leader, which then uses the reports to fetch any data that it
//     lacks.

// preCampaign starts a pre-vote, in which this node asks whether it could win an election without raising anyone's
// term. A partitioned node therefore stays in its term, and does not depose a healthy leader when it reconnects (R4).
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
	case c.contact.notice != nil:
		reason = "the leader has exited"
	case c.contact.unreachable:
		reason = "the leader's host refuses connections"
	}
	c.emitEvent(Event{Kind: EventRole, Detail: reason})
	c.notifyHook(now)
	c.startPreVoteRound(now)
}

// startPreVoteRound starts a new round of pre-votes, which lasts for [Timing.MinElection]. Pre-votes from the previous
// round are discarded, because those voters may have heard from a leader since.
func (c *Core) startPreVoteRound(now Instant) {
	c.roundSeq++
	c.roundStart = now
	c.grants = map[NodeID]bool{}
	c.sendPreVotes(now)
}

// sendPreVotes requests a pre-vote from each voter that has not granted one in this round. It also grants this node's
// own pre-vote, if that is allowed.
func (c *Core) sendPreVotes(now Instant) {
	c.resend = now
	// While this node would refuse other candidates because it recently heard from the leader, it must refuse itself
	// too. The leader's lease may depend on this node just as on any other voter (R6).
	if !c.isSticky(now) {
		c.grants[c.hs.ID] = true
	}
	cfg := c.hs.Cfg
	for _, id := range cfg.Voters() {
		if id != c.hs.ID && !c.grants[id] {
			c.sendWhenDurable(id, Message{
				Type: MsgPreVote, NextTerm: c.hs.Term + 1, Seq: c.roundSeq, Cfg: &cfg,
				ExitNotice: c.contact.notice,
			}, false)
		}
	}
	c.maybeStartElection(now)
}

// preVoteInterval returns how long to wait before repeating the pre-vote requests. The interval is shorter at first.
// After a leader fails, all voters become willing to vote at about the same time, so a voter that has just refused will
// probably agree a moment later.
func (c *Core) preVoteInterval(now Instant) time.Duration {
	if now.SinceMin(c.preCampaignAt) < c.timing.Heartbeat {
		return c.campaignStagger()
	}
	return c.timing.Heartbeat
}

// maybeStartElection starts the real election once a majority has granted the pre-vote, unless this node is waiting for
// another candidate (see [Core.yieldToSmallerID]).
func (c *Core) maybeStartElection(now Instant) {
	granted := func(id NodeID) bool { return c.grants[id] }
	if c.hs.Cfg.HasQuorum(granted) && c.yieldTimer.expired(now) {
		c.campaign(now, 0)
	}
}

// yieldToSmallerID briefly delays this node's own election after it has granted a pre-vote to a node with a smaller id.
// Without the delay, two followers that time out at the same moment could grant each other's pre-votes, both campaign,
// and split the vote.
//
// A pre-candidate yields only once, so a node that cannot win does not hold it back indefinitely.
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

// stepPreVote tells the sender whether this node would vote for it in the next term. It changes neither the term nor
// the vote, so it may grant pre-votes to several nodes. It also responds when it refuses, so that a sender with an
// outdated term learns the current one (R2, R4).
//
// It does not compare the two nodes' data, because a lagging node may be the only one that can reach a majority.
func (c *Core) stepPreVote(now Instant, m Message) error {
	grant := false
	switch {
	case m.NextTerm <= c.hs.Term:
		c.reportVoteRefused(m.From, "pre-vote for term %d", m.NextTerm)
	case m.Cfg == nil || m.Cfg.Version.Compare(c.hs.Cfg.Version) < 0:
		// The sender's configuration is outdated, so [Core.stepVote] would refuse the real vote too. Send it the newer
		// configuration for its next attempt.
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

// postponeCampaignAfterExit delays this follower's own campaign after it has granted a pre-vote, to give the other node
// time to win. This is needed only when the leader seems to have exited: the voters then campaign in quick succession,
// so this node would otherwise disrupt the other node's election.
func (c *Core) postponeCampaignAfterExit(now Instant) {
	if !c.contact.leaderSeemsDown() || c.role != RoleFollower || c.fitness == Unable {
		return
	}
	// Postpone the campaign only once, because a node that cannot win repeats its pre-vote requests forever. If the
	// timer already has this duration, an earlier request has set it.
	wait := c.timing.Heartbeat + c.campaignStagger()*time.Duration(c.campaignOrder(""))
	if c.timer.after != wait {
		c.timer = timer{now, wait}
	}
}

// stickyReason returns a phrase for the log that explains why this node refuses to vote.
func (c *Core) stickyReason() string {
	switch c.leader {
	case "":
		return "sticky since its start"
	case c.hs.ID:
		return "leading with a quorum"
	}
	return "sticky to leader " + string(c.leader)
}

// reportVoteRefused emits an event for a refused pre-vote or vote, which the driver can log.
func (c *Core) reportVoteRefused(who NodeID, format string, args ...any) {
	c.emitEvent(Event{Kind: EventVoteRefused, Peer: who, Detail: fmt.Sprintf(format, args...)})
}

// stepPreVoteResp counts a granted pre-vote, and starts the election if this node now has a majority.
func (c *Core) stepPreVoteResp(now Instant, m Message) {
	if c.role != RolePreCandidate || !m.OK {
		return
	}
	// Ignore a response from an earlier round, because its sender may have heard from a leader since.
	if m.Seq != c.roundSeq || m.NextTerm != c.hs.Term+1 {
		return
	}
	if !c.hs.Cfg.IsVoter(m.From) {
		return
	}
	c.grants[m.From] = true
	c.maybeStartElection(now)
}

// campaign starts a new term and votes for this node. In a leadership transfer, transferOf is the term of the leader
// that asked this node to campaign. Otherwise it is 0.
//
// The other votes are requested only after this node's own vote is durable, in [Core.onSelfVoteDurable]. Otherwise the
// node could count its own vote, crash, and then vote for another candidate in the same term (R6).
func (c *Core) campaign(now Instant, transferOf Term) {
	// A node that has recently heard from the leader must not vote for anyone, including itself, because the leader's
	// lease may depend on it (R6). A leadership transfer is exempt, since the leader has already given up its lease
	// (R22).
	isTransfer := transferOf != 0 && transferOf == c.hs.Term
	if c.isSticky(now) && !isTransfer {
		return
	}
	term := c.hs.Term + 1
	if !isTransfer { // a transfer must not skip terms, because voters honour it only for the very next term (R22)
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

// onSelfVoteDurable counts the candidate's own vote once it is on disk, and requests the other votes. If this node is
// the only voter, it wins immediately.
func (c *Core) onSelfVoteDurable(now Instant) {
	if c.role != RoleCandidate || c.votes != nil {
		return
	}
	c.votes = map[NodeID][]byte{c.hs.ID: c.hook.Report()}
	c.emitEvent(Event{Kind: EventVoteGranted, Peer: c.hs.ID})
	c.requestVotes()
	c.maybeBecomeLeader(now)
}

// requestVotes sends a vote request to each voter that has not voted for this node yet.
func (c *Core) requestVotes() {
	cfg := c.hs.Cfg
	for _, id := range cfg.Voters() {
		if _, ok := c.votes[id]; !ok {
			c.sendWhenDurable(id,
				Message{Type: MsgVote, Cfg: &cfg, TransferOf: c.transferOf, ExitNotice: c.contact.notice}, false)
		}
	}
}

// stepVote responds to a vote request (R5). As in Raft, a node votes at most once per term, and makes the vote durable
// before it responds. Any two majorities share a voter, so a term has at most one leader.
//
// Unlike in Raft, the voter does not compare its data with the candidate's. It attaches a description of its data to
// the vote, and the winner fetches whatever it lacks. See [Core.maybeBecomeLeader].
//
// Learners respond too, because the candidate may have a newer configuration in which they are voters.
//
// The vote records only the candidate's id, so it may be granted again to a later incarnation of the same candidate.
// The specification allows this too.
func (c *Core) stepVote(now Instant, m Message) error {
	if m.Cfg == nil {
		return dropErrorf("vote request without a configuration")
	}
	// Do not vote while this node is still checking whether its data directory was restored from a backup. If it was,
	// the node may already have voted in this term and forgotten it (R3.7).
	if c.startupCheck.on {
		c.reportVoteRefused(m.From, "vote for term %d during the check of this directory", m.Term)
		c.sendWhenDurable(m.From, Message{Type: MsgVoteResp}, false)
		return nil
	}

	// A node that has recently heard from its leader is sticky: it refuses votes to protect that leader's lease.
	// Evaluate this before adopting the candidate's term, because [Core.setTerm] forgets who the leader is.
	//
	// A candidate in a leadership transfer is exempt, because the leader has given up its lease. The transfer must come
	// from the leader of this node's current term, so that a delayed request cannot break a later leader's lease (R22).
	isTransfer := m.TransferOf > 0 && m.TransferOf == c.hs.Term && m.Term == c.hs.Term+1
	sticky := c.isStickyAgainst(now, m.From) && !isTransfer
	if m.Term > c.hs.Term && sticky {
		// Refuse without adopting the higher term. Otherwise this node's next message to its leader would carry that
		// term, and force a healthy leader to step down (R2).
		c.reportVoteRefused(m.From, "vote for term %d while %s", m.Term, c.stickyReason())
		c.sendWhenDurable(m.From, Message{Type: MsgVoteResp}, false)
		return nil
	}
	if m.Term > c.hs.Term {
		c.setTerm(now, m.Term, "vote request from "+string(m.From))
	}

	// If this node has already voted for the sender, grant the vote again, because the first response may have been
	// lost. This is safe even if the node has heard from another leader of this term since: that leader has won the
	// term, so the sender cannot.
	again := c.hs.Vote.Kind == VoteFor && c.hs.Vote.ID == m.From
	free := c.hs.Vote.Kind == VoteNone
	switch {
	case m.Term < c.hs.Term:
		c.reportVoteRefused(m.From, "vote for old term %d", m.Term)
	case m.Cfg.Version.Compare(c.hs.Cfg.Version) < 0:
		// Refuse a candidate with an outdated configuration, because it would count a majority of the wrong voters.
		// This check replaces Raft's log comparison. A configuration is replaced only after a majority has stored it
		// (R14), so that majority blocks every candidate with an older one.
		c.reportVoteRefused(m.From, "vote with an older configuration")
		c.sendTerm(m.From)
	case sticky && free:
		// This node is already in the candidate's term, because another message raised it. But it heard from the old
		// leader recently, so that leader's lease may still be valid.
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

// grantVote votes for a candidate in the current term. It also restarts the election timer and abandons any pre-vote of
// this node's own, so that this node does not disrupt the candidate.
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

// stepVoteResp records a response to this node's vote request.
//
// Votes are still recorded after this node has won, while it is fetching the data that it lacks. Each vote describes
// the voter's data, so extra votes give the winner an alternative if a fetch fails. See [CmdMoreVotes].
func (c *Core) stepVoteResp(now Instant, m Message) {
	if c.role != RoleCandidate && !c.takingOver {
		return
	}
	// Ignore votes until this node's own vote is durable, and ignore nodes that are not voters in this node's
	// configuration (R6).
	if c.votes == nil || !c.hs.Cfg.IsVoter(m.From) {
		return
	}
	if !m.OK {
		// The voter refused, which usually means a split vote. Tell [Core.tickCandidate] to give up after the normal
		// election timeout. Otherwise earlier failed elections could extend the wait to [Timing.MaxBackoff], in a term
		// that this node cannot win (I14).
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

// reportLateVotes calls [Hook.Elected] again if more votes have arrived since the last call, and the application has
// asked for them with [CmdMoreVotes].
func (c *Core) reportLateVotes(now Instant) {
	if c.wantsMoreVotes && len(c.votes) > c.votesReported {
		c.votesReported = len(c.votes)
		c.hook.Elected(now, c.hs.Term, c.voteReports())
	}
}

// voteReports returns each voter's description of its data, from the votes received so far, sorted by voter id.
func (c *Core) voteReports() []Report {
	out := make([]Report, 0, len(c.votes))
	for _, id := range sortedKeys(c.votes) {
		out = append(out, Report{From: id, Attachment: c.votes[id]})
	}
	return out
}

// maybeBecomeLeader makes this node the leader once a majority has voted for it, and starts the takeover (R6).
//
// Voters do not compare their data with the candidate's, so the winner may lack committed data. The takeover is the
// phase in which it fetches that data. Anything that an earlier leader committed is stored on a majority, and therefore
// on at least one node that voted for the winner. Each voter described its data after it had stopped acknowledging
// earlier leaders, so the most up-to-date of these reports covers every commit.
//
// The takeover has four steps:
//
//  1. [Hook.Elected] passes the reports to the application, which fetches the most up-to-date data.
//  2. The application queues the write of that data, and issues [CmdTakeoverWriting]. The core relabels its
//     configuration with the new term.
//  3. [Hook.TakeoverDurable] reports that the relabelled configuration is durable.
//  4. The application issues [CmdTakeoverDone]. Only then does the node act as the leader.
func (c *Core) maybeBecomeLeader(now Instant) {
	voted := func(id NodeID) bool {
		_, ok := c.votes[id]
		return ok
	}
	if !c.hs.Cfg.HasQuorum(voted) {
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
	c.progressAt = now
	c.tracker.start(now)
	c.emitEvent(Event{Kind: EventElected})
	c.notifyHook(now)
	c.hook.Elected(now, c.hs.Term, reports)
	// Start sending heartbeats now. Fetching the missing data may take a long time, and the voters must not start
	// another election in the meantime.
	c.broadcastHeartbeat(now)
}
