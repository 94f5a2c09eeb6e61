package core

import (
	"fmt"
	"time"
)

// preCampaign starts a pre-vote (R4). It raises no term.
func (c *Core) preCampaign(now Instant) {
	c.role = RolePreCandidate
	c.yielded, c.preCampaignAt = false, now
	if c.leader != "" {
		c.leader = ""
		c.event(Event{Kind: EventLeader})
	}
	why := "no heartbeat in time"
	switch {
	case c.stickinessLifted:
		why = "the leader has exited"
	case c.unreachable:
		why = "the leader's host refuses connections"
	}
	c.event(Event{Kind: EventRole, Detail: why})
	c.observe(now)
	c.preVoteRound(now)
}

// preVoteRound starts a new round of pre-votes. A round lasts MinElection, so answers may take that long.
func (c *Core) preVoteRound(now Instant) {
	c.roundSeq++
	c.roundStart = now
	c.grants = map[NodeID]bool{}
	c.sendPreVotes(now)
}

// sendPreVotes asks each voter that has not granted this round yet, this node included.
func (c *Core) sendPreVotes(now Instant) {
	c.resend = now
	if !c.sticky(now) {
		c.grants[c.hs.ID] = true
	}
	cfg := c.hs.Cfg
	for _, id := range cfg.Voters() {
		if id != c.hs.ID && !c.grants[id] {
			c.sendDurable(id, Message{
				Type: MsgPreVote, NextTerm: c.hs.Term + 1, Seq: c.roundSeq, Cfg: &cfg,
				ExitNotice: c.notice,
			}, false)
		}
	}
	c.countGrants(now)
}

// preVoteInterval returns how long to wait before the pre-votes are repeated. After the loss of a leader all voters
// stop being sticky at about the same time, some a moment after this node.
func (c *Core) preVoteInterval(now Instant) time.Duration {
	if now.SinceMin(c.preCampaignAt) < c.timing.Heartbeat {
		return c.campaignStagger()
	}
	return c.timing.Heartbeat
}

func (c *Core) countGrants(now Instant) {
	if len(c.grants) >= c.hs.Cfg.Majority() && c.yieldTimer.expired(now) {
		c.campaign(now, 0)
	}
}

// yieldToSmallerID lets a node with a smaller id campaign first, after this node has granted it a pre-vote. When a
// leader fails, two followers may time out at the same moment, grant each other's pre-votes, and split the votes. The
// delay is short and happens once for each pre-candidacy, so it does no harm if the other node cannot win.
func (c *Core) yieldToSmallerID(now Instant, other NodeID) {
	if other > c.hs.ID || c.role == RolePreCandidate && c.yielded {
		return
	}
	c.yielded = c.role == RolePreCandidate
	c.yieldTimer = timer{now, 2 * c.campaignTurn()}
}

func (c *Core) stepPreVote(now Instant, m Message) error {
	grant := false
	switch {
	case m.NextTerm <= c.hs.Term:
		c.refused(m.From, "pre-vote for term %d", m.NextTerm)
	case m.Cfg == nil || m.Cfg.Version.Compare(c.hs.Cfg.Version) < 0:
		c.refused(m.From, "pre-vote with an older configuration")
		c.sendTerm(m.From)
	case c.sticky(now) && (m.From != c.leader || c.leader == ""):
		c.refused(m.From, "pre-vote while %s", c.stickyReason())
	case c.startupCheck.on:
		c.refused(m.From, "pre-vote during the check of this directory")
	default:
		grant = true
		c.yieldToSmallerID(now, m.From)
		// Another node campaigns after the leader's exit. This one waits for it once, because a node that cannot win
		// repeats its pre-votes.
		wait := c.timing.Heartbeat + c.campaignStagger()*time.Duration(c.campaignOrder(""))
		if c.leaderGone() && c.role == RoleFollower && c.timer.after != wait && c.fitness != Unable {
			c.timer = timer{now, wait}
		}
	}
	c.sendDurable(m.From, Message{Type: MsgPreVoteResp, NextTerm: m.NextTerm, Seq: m.Seq, OK: grant}, false)
	return nil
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

func (c *Core) refused(who NodeID, format string, args ...any) {
	c.event(Event{Kind: EventVoteRefused, Peer: who, Detail: fmt.Sprintf(format, args...)})
}

func (c *Core) stepPreVoteResp(now Instant, m Message) {
	if c.role != RolePreCandidate || m.Seq != c.roundSeq || m.NextTerm != c.hs.Term+1 || !m.OK ||
		!c.hs.Cfg.IsVoter(m.From) {
		return
	}
	c.grants[m.From] = true
	c.countGrants(now)
}

// campaign raises the term and votes for this node. The votes of others are requested when that is durable (R6).
// transferOf is the term whose leader transfers leadership, or 0.
func (c *Core) campaign(now Instant, transferOf Term) {
	if c.sticky(now) && (transferOf == 0 || transferOf != c.hs.Term) {
		return
	}
	c.setTerm(now, c.hs.Term+1, "campaigning")
	c.setVote(Vote{Kind: VoteFor, ID: c.hs.ID})
	c.nextWrite.ownVote = c.hs.Term
	c.role = RoleCandidate
	c.transferOf = transferOf
	c.candidacyLimit, c.voteRefused = c.randTimeout(), false
	c.candidacyTimer = timer{now, c.withBackoff(c.candidacyLimit)}
	c.resend = now
	c.event(Event{Kind: EventRole})
	c.observe(now)
}

// ownVoteDurable requests votes once the candidate's own vote is durable.
func (c *Core) ownVoteDurable(now Instant) {
	if c.role != RoleCandidate || c.votes != nil {
		return
	}
	c.votes = map[NodeID][]byte{c.hs.ID: c.hook.Report()}
	c.event(Event{Kind: EventVoteGranted, Peer: c.hs.ID})
	c.requestVotes()
	c.countVotes(now)
}

func (c *Core) requestVotes() {
	cfg := c.hs.Cfg
	for _, id := range cfg.Voters() {
		if _, ok := c.votes[id]; !ok {
			c.sendDurable(id, Message{Type: MsgVote, Cfg: &cfg, TransferOf: c.transferOf, ExitNotice: c.notice}, false)
		}
	}
}

// stepVote answers a vote request (R5).
func (c *Core) stepVote(now Instant, m Message) error {
	if m.Cfg == nil {
		return dropped("vote request without a configuration")
	}
	if c.startupCheck.on {
		c.refused(m.From, "vote for term %d during the check of this directory", m.Term)
		c.sendDurable(m.From, Message{Type: MsgVoteResp}, false)
		return nil
	}
	// R5 (c). It is decided before the term rises, since that clears the leader.
	transfer := m.TransferOf > 0 && m.TransferOf == c.hs.Term && m.Term == c.hs.Term+1
	sticky := c.sticky(now) && (m.From != c.leader || c.leader == "") && !transfer
	if m.Term > c.hs.Term && sticky {
		c.refused(m.From, "vote for term %d while %s", m.Term, c.stickyReason())
		c.sendDurable(m.From, Message{Type: MsgVoteResp}, false)
		return nil
	}
	if m.Term > c.hs.Term {
		c.setTerm(now, m.Term, "vote request of "+string(m.From))
	}
	// A vote that was given can be confirmed, sticky or not. If this node is sticky to a leader of the same term,
	// that leader has won the term already and the sender cannot win it.
	again := c.hs.Vote.Kind == VoteFor && c.hs.Vote.ID == m.From
	free := c.hs.Vote.Kind == VoteNone
	switch {
	case m.Term < c.hs.Term:
		c.refused(m.From, "vote for old term %d", m.Term)
	case m.Cfg.Version.Compare(c.hs.Cfg.Version) < 0:
		c.refused(m.From, "vote with an older configuration")
		c.sendTerm(m.From)
	case sticky && free:
		c.refused(m.From, "vote for term %d while %s", m.Term, c.stickyReason())
	case !again && !free:
		c.refused(m.From, "vote for term %d was given to %v", m.Term, c.hs.Vote)
	default:
		if !again {
			c.setVote(Vote{Kind: VoteFor, ID: m.From})
			c.resetTimer(now)
			if c.role == RolePreCandidate { // it yields to the node that it voted for
				c.clearRole()
				c.role = c.idleRole()
			}
			c.event(Event{Kind: EventVoteGranted, Peer: m.From})
			c.observe(now)
		}
		c.sendDurable(m.From, Message{Type: MsgVoteResp, OK: true}, true)
		return nil
	}
	c.sendDurable(m.From, Message{Type: MsgVoteResp}, false)
	return nil
}

func (c *Core) stepVoteResp(now Instant, m Message) {
	if c.role != RoleCandidate && !c.takingOver || c.votes == nil || !c.hs.Cfg.IsVoter(m.From) {
		return
	}
	if !m.OK {
		// The voter has given its vote of this term to another node. The doubled limit is meant for slow voters, not
		// for a split vote: otherwise the only node that reaches a majority could wait half a minute in a term that
		// it cannot win (I14).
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
	c.countVotes(now)
}

// reportLateVotes passes votes to the hook that came after the majority, if the hook has asked for them.
func (c *Core) reportLateVotes(now Instant) {
	if c.wantsMoreVotes && len(c.votes) > c.votesReported {
		c.votesReported = len(c.votes)
		c.hook.Elected(now, c.hs.Term, c.reports())
	}
}

func (c *Core) reports() []Report {
	out := make([]Report, 0, len(c.votes))
	for _, id := range sortedKeys(c.votes) {
		out = append(out, Report{From: id, Attachment: c.votes[id]})
	}
	return out
}

func (c *Core) countVotes(now Instant) {
	if len(c.votes) < c.hs.Cfg.Majority() {
		return
	}
	votes, reports := c.votes, c.reports()
	c.clearRole()
	c.role = RoleLeader
	c.leader = c.hs.ID
	c.takingOver = true
	c.votes, c.votesReported = votes, len(votes)
	c.electedAt, c.progressAt = now, now
	c.acks = map[NodeID]ackState{}
	c.event(Event{Kind: EventElected})
	c.observe(now)
	c.hook.Elected(now, c.hs.Term, reports)
	c.broadcastHB(now)
}
