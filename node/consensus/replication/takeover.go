package replication

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

var _ core.Hook = (*Chain)(nil)

// Observe implements core.Hook. A change of term, role or leader discards the state of the old one.
func (c *Chain) Observe(now core.Instant, s core.Status) {
	old := c.status
	c.status, c.now = s, now
	if s.Term != old.Term {
		c.takeoverBlock = nil
		c.leaderTip = 0
		c.leaderCommit = 0
		c.leaderCommitRef, c.leaderProgressAt = Ref{}, now
		c.lastProposalAt = core.Instant{}
		c.executing = nil
	}
	if s.Term != old.Term || s.Leader != old.Leader {
		clear(c.notReproducible) // a temporary failure under one leader must not cause a Nack to the next
		for hash := range c.executionRequested {
			c.executionRequested[hash] = false
		}
	}
	if s.Term != old.Term || s.Role != core.RoleLeader {
		c.endLeadership()
	}
	if c.leading {
		for id, p := range c.peers {
			m, ok := s.Cfg.Member(id)
			if !ok || m.Inc != p.inc {
				delete(c.peers, id)
				delete(c.nacks, id)
			}
		}
		if s.Cfg.Version.Ver != old.Cfg.Version.Ver {
			clear(c.nacks) // followers repeat their Nacks
		}
		c.tryCommit()
	}
	c.scheduleSync()
}

func (c *Chain) endLeadership() {
	if c.leading {
		// takeoverBlock and the tip stay: they remain valid for this term.
		c.leading = false
		c.executing = nil
	}
	c.takeover = nil
	c.peers = nil
	c.nacks = nil
	c.transferring = false
	c.termCommit, c.takeoverAcked = Ref{}, false
	c.best = Position{}
	c.sources = nil
	c.votes = nil
}

// Report implements core.Hook.
func (c *Chain) Report() []byte {
	if c.promised != nil {
		return encodePosition(*c.promised, true)
	}
	return encodePosition(c.durable, false)
}

// Position implements core.Hook. It returns the lowest position that any later vote can report. A leader may still drop
// blocks that others refuse (R13), so it counts only the takeover block and committed blocks.
func (c *Chain) Position() core.Position {
	if c.promised != nil {
		return corePosition(*c.promised)
	}
	r := c.durable
	if c.leading && r.SyncedTerm == c.status.Term {
		r.Tip.Height = min(r.Tip.Height, max(c.takeoverBlock.Height, c.commit.Height))
	}
	for _, w := range c.writes {
		if w.position.Less(r) {
			r = w.position
		}
	}
	return corePosition(r)
}

func corePosition(r Position) core.Position {
	return core.Position{Synced: r.SyncedTerm, Height: uint64(r.Tip.Height)}
}

// Forget implements core.Hook.
func (c *Chain) Forget(id core.NodeID) { delete(c.peers, id) }

// Elected implements core.Hook. The winner adopts the greatest position of the votes and then leads (PROTOCOL R6).
// Elected is called again when further votes arrive.
func (c *Chain) Elected(now core.Instant, term core.Term, reports []core.Report) {
	c.now = now
	if c.leading || c.takeover != nil && c.takeover.writeSeq != 0 {
		return
	}
	again := c.takeover != nil && c.takeover.term == term
	if !again {
		c.takeover = &takeover{term: term}
	}
	c.votes = nil
	for _, r := range reports {
		rep, lost, err := decodePosition(r.Attachment)
		if err != nil {
			// Without this position the chosen position might not be the greatest position of a majority (I5).
			c.alarm("the vote of %s has no valid position: %v", r.From, err)
			c.giveUp("a vote has no valid position")
			return
		}
		c.votes = append(c.votes, receivedVote{r.From, rep, lost})
	}
	if !again || c.takeover.awaitingVotes || c.takeover.incomplete {
		c.chooseBestChain()
	}
	c.scheduleSync()
}

// chooseBestChain selects the chain to adopt: the greatest position of a majority of the votes (I5). Every such
// majority knows all blocks that earlier terms committed, so some votes can be ignored:
//
//   - votes with a block that this node cannot reproduce, always;
//   - votes whose blocks no voter has completely or whose blocks do not arrive, if the other votes are still a
//     majority.
//
// If the usable votes are no majority, it requests further votes. Meanwhile the missing blocks may still arrive (R25).
func (c *Chain) chooseBestChain() {
	t := c.takeover
	t.progressAt = c.now
	ignored := map[Ref]bool{}
	usable, available := c.greatestPosition(ignored)
	for !available && usable > 0 && c.votesWithout(ignored, c.best.Tip) >= c.status.Cfg.Majority() {
		if ignored[c.best.Tip] = true; t.unfetchable[c.best.Tip] {
			c.event(Event{Kind: EventVoterChainSkipped, Ref: c.best.Tip})
		}
		usable, available = c.greatestPosition(ignored)
	}
	t.incomplete = !available && usable > 0
	switch {
	case usable >= c.status.Cfg.Majority():
		t.awaitingVotes = false
		if t.incomplete && len(c.votes) < len(c.status.Cfg.Voters()) {
			c.command(core.CmdMoreVotes, t.term)
		}
	case len(c.votes) < len(c.status.Cfg.Voters()):
		if !t.awaitingVotes {
			t.awaitingVotes, t.awaitingSince = true, c.now
		}
		c.command(core.CmdMoreVotes, t.term)
	default:
		c.giveUp(reasonNotReproducible)
	}
}

// greatestPosition sets best to the greatest position among the usable votes, and sources to the voters with its
// blocks. It returns the number of usable votes, and whether the blocks of best can be fetched.
func (c *Chain) greatestPosition(ignored map[Ref]bool) (usable int, available bool) {
	c.best, c.sources = Position{}, nil
	for _, v := range c.votes {
		if c.takeover.notReproducible[v.position.Tip] || ignored[v.position.Tip] {
			continue
		}
		better := c.best.Less(v.position)
		switch {
		case usable == 0 || better:
			c.best = v.position
			c.sources = nil
			available = false
		case v.position != c.best && v.position.SyncedTerm == c.best.SyncedTerm &&
			v.position.Tip.Height == c.best.Tip.Height:
			c.alarm("I5: %s reports %v where another voter reports %v", v.from, v.position.Tip, c.best.Tip)
		}
		if v.position == c.best && !v.incomplete {
			c.sources, available = append(c.sources, v.from), true
		}
		usable++
	}
	return usable, available && !c.takeover.unfetchable[c.best.Tip]
}

// checkFetchProgress marks the blocks of the best chain as unfetchable if none has arrived for an election timeout.
// Votes may pass a connection on which large blocks do not.
func (c *Chain) checkFetchProgress() {
	t := c.takeover
	waits := c.job != nil && c.job.kind == jobTakeover && !c.has(c.best.Tip) && (c.fetching != 0 || c.fetchWait)
	if t.writeSeq != 0 || t.awaitingVotes || !waits || c.now.SinceMin(t.progressAt) < c.opt.MinElection {
		return
	}
	if t.unfetchable == nil {
		t.unfetchable = map[Ref]bool{}
	}
	t.unfetchable[c.best.Tip] = true
	c.chooseBestChain()
}

// votesWithout returns the number of usable votes if the position tip is ignored too.
func (c *Chain) votesWithout(ignored map[Ref]bool, tip Ref) int {
	n := 0
	for _, v := range c.votes {
		if r := v.position.Tip; !c.takeover.notReproducible[r] && !ignored[r] && r != tip {
			n++
		}
	}
	return n
}

// Reasons for ending a takeover.
const (
	reasonNotReproducible = "a block of the best chain cannot be reproduced here"
	reasonPruned          = "the other nodes have pruned the blocks that this node lacks: it needs a snapshot first"
)

// giveUp ends a takeover.
func (c *Chain) giveUp(why string) {
	c.stepDown(why)
	c.takeover = nil
}

// TakeoverDurable implements core.Hook.
func (c *Chain) TakeoverDurable(now core.Instant, term core.Term) {
	c.now = now
	if c.takeover != nil && c.takeover.term == term {
		c.takeover.hardStateDurable = true
		c.tryLead()
	}
}

func (c *Chain) tryLead() {
	if c.takeover == nil || !c.takeover.hardStateDurable || !c.takeover.chainDurable {
		return
	}
	c.takeover = nil
	c.leading = true
	take := c.tip
	c.takeoverBlock = &take
	c.peers, c.nacks = map[core.NodeID]*followerProgress{}, map[core.NodeID]Ref{}
	c.lastCommit = c.now
	c.event(Event{Kind: EventTakeover, Ref: take, CTerm: c.status.Term})
	c.event(Event{Kind: EventTip, Ref: take})
	c.command(core.CmdTakeoverDone, c.status.Term)
	c.tryCommit()
}

// HeartbeatAttachment implements core.Hook.
func (c *Chain) HeartbeatAttachment() []byte {
	if !c.leading {
		return nil
	}
	return encodeHeartbeat(heartbeat{take: *c.takeoverBlock, commit: c.termCommit, tip: c.tip.Height})
}

// LeaderHeartbeat implements core.Hook.
func (c *Chain) LeaderHeartbeat(now core.Instant, from core.NodeID, term core.Term, att []byte) {
	c.now, c.lastHeartbeatAt = now, now
	if len(att) == 0 {
		return
	}
	hb, err := decodeHeartbeat(att)
	if err != nil {
		c.alarm("heartbeat of %s: %v", from, err)
		return
	}
	if c.takeoverBlock != nil && *c.takeoverBlock != hb.take {
		c.alarm("I5: takeover of term %d was at %v, now %s says %v", term, *c.takeoverBlock, from, hb.take)
		return
	}
	c.takeoverBlock = &hb.take
	c.leaderTip = max(c.leaderTip, hb.tip)
	c.highestTipSeen = max(c.highestTipSeen, hb.tip)
	if c.synced == term {
		c.highestTipSeen = max(hb.tip, c.tip.Height) // higher blocks are not in the leader's chain
	}
	if hb.commit != c.leaderCommitRef || hb.tip == hb.commit.Height {
		c.leaderProgressAt = now
	}
	c.leaderCommitRef = hb.commit
	c.onLeaderCommit(hb.commit, term)
	if c.durable.SyncedTerm == term && now.SinceMin(c.ackAt) >= c.opt.MinElection/2 {
		c.ackDue = true
	}
	c.scheduleSync()
	c.ack()
	if now.SinceMin(c.nackAt) >= c.opt.MinElection/2 {
		c.sendNack()
	}
}

// onLeaderCommit records a commit that the leader of term has announced.
func (c *Chain) onLeaderCommit(r Ref, term core.Term) {
	if r == (Ref{}) {
		return
	}
	c.leaderCommit = max(c.leaderCommit, r.Height)
	c.addCertificate(CommitRecord{Ref: r, CTerm: term, From: r.Height}, c.status.Leader)
}

// Tick implements core.Hook.
func (c *Chain) Tick(now core.Instant) {
	c.now = now
	if c.leading {
		c.tickLeader()
	}
	if t := c.takeover; t != nil && t.awaitingVotes && now.SinceMax(t.awaitingSince) > c.opt.MinElection {
		c.giveUp(reasonNotReproducible)
	} else if t != nil {
		c.checkFetchProgress()
	}
	if c.job != nil || len(c.certs) > 0 || c.promised != nil {
		c.scheduleSync()
	}
	c.askMembers()
}

// CampaignDelay implements core.Hook. A node that knows a higher tip than its own campaigns later.
func (c *Chain) CampaignDelay() time.Duration {
	if c.highestTipSeen > c.durable.Tip.Height {
		return c.opt.MinElection / 2
	}
	return 0
}

// CanCampaign implements core.Hook. A node that lacks acknowledged blocks does not campaign (PROTOCOL R25).
func (c *Chain) CanCampaign() bool { return c.promised == nil }

// Transferring implements core.Hook.
func (c *Chain) Transferring(now core.Instant, on bool) {
	c.now = now
	c.transferring = on
	if !on && c.leading {
		c.event(Event{Kind: EventTip, Ref: c.tip})
	}
}

// TransferReady implements core.Hook.
func (c *Chain) TransferReady(id core.NodeID) bool {
	p := c.peers[id]
	return p != nil && p.synced && p.match == c.tip && !p.noCode
}

// MayReconfigure implements core.Hook (PROTOCOL R14). It reports whether a majority of the current configuration holds,
// in this term, all blocks that were committed before.
func (c *Chain) MayReconfigure() bool {
	if !c.leading {
		return false
	}
	h, ok := c.majorityAcked()
	return ok && h >= max(c.takeoverBlock.Height, c.commit.Height)
}

// CaughtUp implements core.Hook (PROTOCOL R17, U9).
func (c *Chain) CaughtUp(id core.NodeID) bool {
	p := c.peers[id]
	return c.leading && p != nil && p.synced && p.match.Height+caughtUpWithin >= c.tip.Height && c.hasNext(p)
}

// Durable reports that the write seq and all before it are durable. A NoSync write is reported when it is applied.
func (c *Chain) Durable(now core.Instant, seq uint64) {
	c.now = now
	for len(c.writes) > 0 && c.writes[0].seq <= seq {
		w := c.writes[0]
		c.writes = c.writes[1:]
		c.durable = w.position
		c.clearPromised()
		if w.nack != nil {
			c.nackRef, c.nackDue = *w.nack, true
		}
		if t := c.takeover; t != nil && w.seq == t.writeSeq {
			t.chainDurable = true
			c.command(core.CmdProgress, t.term)
		}
	}
	if c.nackDue {
		c.sendNack()
	}
	c.tryLead()
	if c.leading {
		c.tryCommit()
	}
	c.ack()
	c.trim()
	c.sendToSubscribers()
}
