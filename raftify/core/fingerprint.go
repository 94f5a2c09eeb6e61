package core

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"slices"
	"time"
)

// Fingerprint returns a hash of everything that determines the future behaviour of the core. Two cores with the same
// fingerprint give the same output for the same input, except for the numbers of writes. Those count from the newest
// durable write. Instants are hashed as their distance from now, and only as far as they still matter. The hash
// leaves out the hook (an application adds its own), Options.Rand and the other Options that are fixed for the life
// of a process. It is for exploration, and its layout is not stable.
func (c *Core) Fingerprint(now Instant) [16]byte {
	f := fingerprinter{h: sha256.New(), now: now}
	f.hardState(c.hs)
	f.id(NodeID(c.opt.Addr))
	f.num(c.opt.Session)
	f.flag(c.dirty)
	f.num(c.hseq-c.durable, max(c.voteSeq, c.durable)-c.durable)
	f.flag(c.voteDirty)
	f.cfg(c.durableCfg)
	f.num(uint64(len(c.pending)))
	for _, p := range c.pending {
		f.pending(c, p)
	}
	f.pending(c, c.nextWrite)
	f.num(uint64(len(c.held)))
	for _, h := range c.held {
		f.num(h.seq-c.durable, uint64(h.term))
		f.flag(h.report)
		f.message(h.msg)
	}
	f.num(uint64(len(c.out)))
	for _, m := range c.out {
		f.message(m)
	}
	f.num(uint64(len(c.events)))
	for _, e := range c.events {
		f.num(uint64(e.Kind), uint64(e.Term), uint64(e.Role), e.Seq)
		f.id(e.Peer)
		f.key(e.Cfg)
		f.id(NodeID(e.Detail))
	}
	f.num(uint64(len(c.seen)))
	for _, id := range sortedKeys(c.seen) {
		s := c.seen[id]
		f.id(id)
		f.shown(s.Shown)
		f.shown(s.past)
		for _, r := range append(s.ended[:], s.refused) {
			f.num(r.boot, r.session)
		}
		f.statement(&s.statement)
	}
	f.flag(c.writeStatements)
	f.flag(c.statementsChanged)
	f.num(max(c.dirtySeq, c.durable)-c.durable, uint64(c.durableTerm))
	if c.opt.Membership != nil {
		f.statement(&c.firstStatement)
		f.statement(&c.ownStatement)
		f.follower(c.statementSent, stateEvery)
	}
	f.flag(c.startupCheck.on)
	if c.startupCheck.on {
		f.follower(c.startupCheck.start, c.timing.MinElection)
		f.follower(c.startupCheck.last, c.timing.Heartbeat)
		f.follower(c.startupCheck.coldStart.start, c.startupCheck.coldStart.after)
		f.num(uint64(c.startupCheck.coldStart.after))
		f.flag(c.startupCheck.vouched)
		f.flag(c.startupCheck.objected)
		f.flag(c.startupCheck.reported)
	}
	f.flag(c.startupCheck.answered != nil)
	f.grants(c.startupCheck.answered)
	f.num(uint64(c.fitness), uint64(c.transferTries.tries))
	if c.transferTries.tries > 0 {
		f.follower(c.transferTries.at, maxTransferWait*c.timing.MinElection)
	}
	f.role(c)
	f.exitNotices(c)
	f.boot(&c.boot, c.hs.Cfg.Version.Ver > 0)
	f.members(c)
	f.register(c)
	var sum [16]byte
	copy(sum[:], f.h.Sum(nil))
	return sum
}

// fingerprinter hashes values so that different sequences give different bytes.
type fingerprinter struct {
	h   hash.Hash
	now Instant
}

func (f fingerprinter) num(ns ...uint64) {
	var b [8]byte
	for _, n := range ns {
		binary.BigEndian.PutUint64(b[:], n)
		f.h.Write(b[:])
	}
}

func (f fingerprinter) bytes(p []byte) {
	f.num(uint64(len(p)))
	f.h.Write(p)
}

func (f fingerprinter) id(id NodeID) { f.bytes([]byte(id)) }

func (f fingerprinter) flag(b bool) {
	if b {
		f.num(1)
	} else {
		f.num(0)
	}
}

// follower hashes an instant whose age is read with SinceMin, so the wall clock does not count. All ages from limit
// on are equal.
func (f fingerprinter) follower(t Instant, limit time.Duration) {
	f.num(uint64(min(f.now.Mono-t.Mono, int64(limit))), uint64(min(f.now.Boot-t.Boot, int64(limit))))
}

// leader hashes an instant whose age is read with SinceMax, and in some places with SinceMin.
func (f fingerprinter) leader(t Instant) {
	f.num(uint64(f.now.Mono-t.Mono), uint64(f.now.Boot-t.Boot), uint64(f.now.Real-t.Real))
}

// timer hashes a timer. All expired timers are equal.
func (f fingerprinter) timer(t timer, more time.Duration) {
	if f.now.SinceMin(t.start) >= t.after+more {
		f.num(0)
		return
	}
	f.num(1, uint64(t.after))
	f.follower(t.start, t.after+more)
}

func (f fingerprinter) key(k ConfigVersion) { f.num(uint64(k.CTerm), k.Ver) }

func (f fingerprinter) cfg(c Configuration) {
	f.key(c.Version)
	h := c.Hash()
	f.bytes(h[:])
	f.num(uint64(len(c.Admissions)))
	for _, p := range c.Admissions {
		f.id(p.ID)
		f.num(uint64(p.State))
		f.id(NodeID(p.Info))
	}
	f.bytes(c.Register)
}

func (f fingerprinter) hardState(hs HardState) {
	f.bytes(hs.ClusterID[:])
	f.id(hs.ID)
	f.bytes(hs.Inc[:])
	f.num(hs.Boot, uint64(hs.Term), uint64(hs.Vote.Kind))
	f.id(hs.Vote.ID)
	f.cfg(hs.Cfg)
	f.bytes(hs.Promise[:])
	f.flag(hs.Stale)
	f.num(uint64(len(hs.Statements)))
	for _, s := range hs.Statements {
		f.statement(&s)
	}
}

func (f fingerprinter) pending(c *Core, p hardStateWrite) {
	f.num(p.seq-c.durable, uint64(p.term), uint64(p.takeover), uint64(p.ownVote))
	f.flag(p.installed)
	f.bytes(p.boot[:])
	f.id(NodeID(p.stale))
	f.cfg(p.cfg)
}

func (f fingerprinter) message(m Message) {
	f.num(uint64(m.Type))
	f.bytes(m.ClusterID[:])
	f.id(m.From)
	f.id(m.To)
	f.bytes(m.Inc[:])
	f.num(m.Boot, m.Session, uint64(m.Term), uint64(m.NextTerm), uint64(m.TransferOf), m.Seq)
	f.flag(m.OK)
	f.flag(m.Cfg != nil)
	if m.Cfg != nil {
		f.cfg(*m.Cfg)
	}
	f.key(m.CfgVersion)
	f.ids(m.Reachable)
	f.num(uint64(m.Fitness))
	f.id(NodeID(m.Addr))
	f.bytes(m.Promise[:])
	f.bytes(m.Attachment)
	f.exitNotice(m.ExitNotice)
	f.statement(m.Statement)
}

func (f fingerprinter) shown(s Shown) {
	f.run(s.ID, s.Inc, s.Boot, s.Session)
	f.num(uint64(s.Term), uint64(s.Pos.Synced), s.Pos.Height)
	f.key(s.Cfg)
}

func (f fingerprinter) statement(s *Statement) {
	f.flag(s != nil)
	if s != nil {
		f.shown(s.Shown)
		f.bytes(s.Sig)
	}
}

func (f fingerprinter) exitNotice(d *ExitNotice) {
	f.flag(d != nil)
	if d != nil {
		f.run(d.ID, d.Inc, d.Boot, d.Session)
		f.bytes(d.Sig)
	}
}

// run hashes the identity of a run.
func (f fingerprinter) run(id NodeID, inc Inc, boot, session uint64) {
	f.id(id)
	f.bytes(inc[:])
	f.num(boot, session)
}

// exitNotices hashes the known exits.
func (f fingerprinter) exitNotices(c *Core) {
	f.run(c.stickyTo.id, c.stickyTo.inc, c.stickyTo.boot, c.stickyTo.session)
	f.flag(c.stickinessLifted)
	f.flag(c.unreachable)
	f.exitNotice(c.notice)
	f.num(uint64(len(c.exitedRuns)))
	for _, id := range sortedKeys(c.exitedRuns) {
		g := c.exitedRuns[id]
		f.id(id)
		f.exitNotice(&g.ExitNotice)
		f.follower(g.at, c.timing.MinElection)
	}
}

// role hashes the volatile state of the present role. The state of other roles is set again before it is read.
func (f fingerprinter) role(c *Core) {
	f.num(uint64(c.role), uint64(c.failures), c.roundSeq, c.hbSeq)
	f.id(c.leader)
	f.follower(c.lastContact, c.timing.MinElection)
	f.num(uint64(c.heartbeat.term), c.heartbeat.seq)
	f.flag(c.heartbeat.acked)
	f.timer(c.timer, c.hook.CampaignDelay()+c.fitnessDelay())
	f.timer(c.stayOut, 0)
	f.timer(c.stallGrace.timer, 0)
	f.flag(c.stallGrace.spent)
	f.timer(c.yieldTimer, 0)
	switch c.role {
	case RoleFollower, RoleLearner:
	case RolePreCandidate:
		f.flag(c.yielded)
		f.follower(c.roundStart, c.timing.MinElection)
		f.follower(c.resend, c.timing.Heartbeat)
		f.grants(c.grants)
	case RoleCandidate:
		f.follower(c.resend, c.timing.Heartbeat)
		f.timer(c.candidacyTimer, 0)
		f.num(uint64(c.candidacyLimit))
		f.flag(c.voteRefused)
		f.num(uint64(c.transferOf))
		f.votes(c.votes)
	case RoleLeader:
		f.votes(c.votes)
		f.flag(c.wantsMoreVotes)
		f.num(uint64(c.votesReported))
		f.follower(c.resend, c.timing.Heartbeat)
		f.lead(c)
	}
}

func (f fingerprinter) ids(ids []NodeID) {
	f.num(uint64(len(ids)))
	for _, id := range ids {
		f.id(id)
	}
}

// members hashes the volatile state of the membership.
func (f fingerprinter) members(c *Core) {
	m, minET, heard := &c.mem, c.timing.MinElection, c.timing.MinElection
	if k := c.opt.Membership; k != nil {
		heard = max(heard, k.DemoteAfter)
		f.num(uint64(k.DemoteAfter), uint64(k.MaxVoters))
	}
	f.num(uint64(len(m.heard)))
	for _, id := range sortedKeys(m.heard) {
		h := m.heard[id]
		f.id(id)
		f.bytes(h.inc[:])
		f.follower(h.at, heard)
	}
	if c.role == RoleLeader {
		f.key(m.since)
	}
	f.follower(m.pingSent, minET)
	f.follower(m.joinSent, 2*minET)
	if c.opt.Membership != nil {
		f.follower(c.lastContact, 4*minET)
	}
	f.grants(m.configured)
	f.flag(m.leaving)
	f.num(uint64(len(m.announced)))
	for _, id := range sortedKeys(m.announced) {
		g := m.announced[id]
		f.id(id)
		f.bytes(g.inc[:])
		f.id(NodeID(g.addr))
	}
	f.num(uint64(len(m.learnedAddrs)))
	for _, id := range sortedKeys(m.learnedAddrs) {
		f.id(id)
		f.id(NodeID(m.learnedAddrs[id]))
	}
	f.num(uint64(len(m.tokens)))
	for _, id := range sortedKeys(m.tokens) {
		f.id(id)
		f.num(m.tokens[id])
	}
	f.num(uint64(len(m.joinRequests)))
	for _, id := range sortedKeys(m.joinRequests) {
		j := m.joinRequests[id]
		f.id(id)
		f.bytes(j.inc[:])
		f.id(NodeID(j.addr))
		f.num(j.token)
		f.flag(j.confirmed)
		f.follower(j.since, 1<<62)
		f.follower(j.at, 11*minET)
	}
	f.num(uint64(len(m.caughtUp)))
	for _, id := range sortedKeys(m.caughtUp) {
		f.id(id)
		f.follower(m.caughtUp[id], 2*minET)
	}
	f.num(uint64(len(m.removals)))
	for _, id := range sortedKeys(m.removals) {
		a := m.removals[id]
		f.id(id)
		f.num(uint64(a.kind), a.seq)
		f.flag(a.requestedByMember)
		f.follower(a.at, 2*minET)
	}
}

func (f fingerprinter) register(c *Core) {
	f.num(uint64(len(c.register.answers)))
	for _, a := range c.register.answers {
		f.num(a.Seq)
		f.bytes(a.Value)
	}
	f.num(uint64(len(c.register.requests)))
	for _, r := range c.register.requests {
		f.id(r.from)
		f.num(r.seq, r.round)
		f.bytes(r.body)
	}
	f.timer(c.register.pause, 0)
}

func (f fingerprinter) votes(v map[NodeID][]byte) {
	f.flag(v != nil)
	f.num(uint64(len(v)))
	for _, id := range sortedKeys(v) {
		f.id(id)
		f.bytes(v[id])
	}
}

func (f fingerprinter) grants(g map[NodeID]bool) {
	ids := sortedKeys(g)
	ids = slices.DeleteFunc(ids, func(id NodeID) bool { return !g[id] })
	f.num(uint64(len(ids)))
	for _, id := range ids {
		f.id(id)
	}
}

func (f fingerprinter) lead(c *Core) {
	f.flag(c.takingOver)
	f.flag(c.leaseGivenUp)
	f.leader(c.electedAt)
	f.leader(c.progressAt)
	f.leader(c.lastHB)
	f.num(uint64(len(c.sent)))
	for _, s := range c.sent {
		f.num(s.seq)
		f.leader(s.at)
	}
	f.num(uint64(len(c.acks)))
	for _, id := range sortedKeys(c.acks) {
		a := c.acks[id]
		f.id(id)
		f.flag(a.received)
		f.num(a.seq)
		f.key(a.cfgKey)
		f.leader(a.sent)
		f.flag(a.reachableKnown)
		f.ids(a.reachable)
		f.num(uint64(a.fitness), uint64(a.lease))
	}
	f.num(uint64(len(c.readRounds)))
	f.num(c.readRounds...)
	f.flag(c.transfer != nil)
	if t := c.transfer; t != nil {
		f.id(t.to)
		f.flag(t.sent)
		f.leader(t.start)
		f.leader(t.resend)
	}
}

func (f fingerprinter) boot(b *bootstrap, over bool) {
	f.flag(over)
	if over {
		return
	}
	f.num(uint64(len(b.members)))
	for _, id := range b.members {
		f.id(id)
	}
	f.flag(b.proposer)
	f.flag(b.started)
	f.follower(b.last, 1<<62)
	f.num(uint64(len(b.infos)))
	for _, id := range sortedKeys(b.infos) {
		m := b.infos[id]
		f.id(m.ID)
		f.bytes(m.Inc[:])
		f.id(NodeID(m.Addr))
		f.flag(m.Voter)
	}
	f.cfg(b.proposal)
	f.grants(b.promises)
	f.num(b.ticket, b.number, uint64(len(b.tickets)))
	for _, id := range sortedKeys(b.tickets) {
		f.id(id)
		f.num(b.tickets[id])
	}
	f.flag(b.alarmed)
}
