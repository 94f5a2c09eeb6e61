package raftifytest

import (
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Violation describes a violation of one of the invariants in PROTOCOL.md.
type Violation struct {
	Invariant string // for example "I1"
	At        time.Duration
	Detail    string
}

// Error implements error.
func (v *Violation) Error() string {
	return fmt.Sprintf("%s broken at %v: %s", v.Invariant, v.At, v.Detail)
}

// incarnation records the history of one data directory, across restarts.
type incarnation struct {
	written      *core.HardState                  // the latest hard state written; nil before the first start
	votes        map[core.Term]core.NodeID        // the votes that it has sent, by term
	sentTerm     core.Term                        // the highest term that it has sent in an election message
	reportedTerm core.Term                        // the highest term that it has sent in any message
	version      core.ConfigVersion               // the latest configuration that it has acknowledged
	acked        map[core.Term]core.ConfigVersion // the latest configuration acknowledged in each term
	installing   bool                             // it has installed a configuration but not yet written it
	isStaleCopy  bool                             // the directory was replaced by a stale copy
	excluded     bool                             // it is a stale copy that must not vote, campaign or lead
}

// configKey uniquely identifies a configuration. The version is enough, except for initial configurations, which have
// the same version in every cluster.
type configKey struct {
	version core.ConfigVersion
	cluster core.ClusterID // set only for an initial configuration
}

type leadership struct {
	id      core.NodeID
	inc     core.Inc
	boot    uint64        // 0 if we have not seen its EventElected
	leading time.Duration // when its takeover completed; -1 if it has not
	over    bool
}

type round struct {
	id        core.NodeID
	term      core.Term
	seq       uint64
	requested time.Duration
}

// Checker verifies the election's invariants by observing what the nodes write, send and report, and which leases they
// hold. Its methods must be called in order of true (simulated) time. It is not safe for concurrent use.
type Checker struct {
	// Now is the true time at which subsequent calls take place. A Cluster keeps it up to date.
	Now time.Duration

	violations   []*Violation
	register     registerChecker
	leaders      map[core.Term]*leadership
	incarnations map[core.Inc]*incarnation
	configs      map[configKey]core.Configuration
	rounds       []round
}

// NewChecker returns an empty checker.
func NewChecker() *Checker {
	return &Checker{
		leaders:      map[core.Term]*leadership{},
		incarnations: map[core.Inc]*incarnation{},
		configs:      map[configKey]core.Configuration{},
	}
}

func (c *Checker) incarnation(inc core.Inc) *incarnation {
	n := c.incarnations[inc]
	if n == nil {
		n = &incarnation{votes: map[core.Term]core.NodeID{}, acked: map[core.Term]core.ConfigVersion{}}
		c.incarnations[inc] = n
	}
	return n
}

// Err returns the first violation, or nil.
func (c *Checker) Err() error {
	if len(c.violations) == 0 {
		return nil
	}
	return c.violations[0]
}

// Violations returns all violations in chronological order.
func (c *Checker) Violations() []*Violation { return slices.Clone(c.violations) }

// Fail records a violation. Checkers in other packages use it to report their findings.
func (c *Checker) Fail(invariant, format string, args ...any) {
	c.violations = append(c.violations, &Violation{invariant, c.Now, fmt.Sprintf(format, args...)})
}

// OnRestore records that an incarnation's directory has been replaced by a stale copy. From then on, it is a violation
// for that incarnation to vote, campaign or lead (R3).
func (c *Checker) OnRestore(inc core.Inc) {
	c.incarnation(inc).isStaleCopy = true
	c.incarnation(inc).excluded = true
}

// markUndetected records a stale copy that the protocol cannot be expected to detect in time (R3). The node is allowed
// to vote, campaign and lead, and to abandon its directory later.
func (c *Checker) markUndetected(inc core.Inc) {
	c.incarnation(inc).isStaleCopy = true
	c.incarnation(inc).excluded = false
}

// Forget accepts a stale copy that the protocol cannot detect, and erases the incarnation's history, so that a schedule
// can continue past the rollback and demonstrate its consequences.
func (c *Checker) Forget(inc core.Inc) {
	delete(c.incarnations, inc)
	c.markUndetected(inc)
}

// IsStaleCopy reports whether the directory of an incarnation was replaced by a stale copy.
func (c *Checker) IsStaleCopy(inc core.Inc) bool { return c.incarnation(inc).isStaleCopy }

// MayParticipate reports whether an incarnation may vote, campaign and lead (see OnRestore).
func (c *Checker) MayParticipate(inc core.Inc) bool { return !c.incarnation(inc).excluded }

// ReportedTerm returns the highest term that an incarnation has sent in any message.
func (c *Checker) ReportedTerm(inc core.Inc) core.Term { return c.incarnation(inc).reportedTerm }

// OnStart checks that the durable state a node starts with is consistent with what it sent before (I2).
func (c *Checker) OnStart(hs core.HardState) {
	n := c.incarnation(hs.Inc)
	if n.excluded {
		return
	}
	if sent := n.reportedTerm; hs.Term < sent {
		c.Fail("I2", "%s restarts in term %d, but sent term %d before", hs.ID, hs.Term, sent)
	}
	if who, ok := n.votes[hs.Term]; ok && hs.Vote != (core.Vote{Kind: core.VoteFor, ID: who}) {
		c.Fail("I2", "%s restarts in term %d with vote %v, but voted for %s before", hs.ID, hs.Term, hs.Vote, who)
	}
	if key := n.version; hs.Cfg.Version.Compare(key) < 0 {
		c.Fail("I11", "%s restarts with configuration %v, but acknowledged %v before", hs.ID, hs.Cfg.Version, key)
	}
	if hs.Vote.Kind == 0 {
		hs.Vote.Kind = core.VoteNone // the directory is new
	}
	n.written = &hs
}

// OnWrite checks a hard state that a node is writing: its term, vote and configuration must not regress (I2, I11).
func (c *Checker) OnWrite(hs core.HardState) {
	n := c.incarnation(hs.Inc)
	if n.excluded {
		return
	}
	was := n.written
	n.written = &hs
	c.config(hs.ClusterID, hs.Cfg)
	if was == nil {
		return
	}
	if n.installing {
		n.installing = false
		c.installed(was.Cfg, hs)
	}
	if hs.Term < was.Term {
		c.Fail("I2", "%s writes term %d after %d", hs.ID, hs.Term, was.Term)
	}
	if hs.Term == was.Term && was.Vote.Kind != core.VoteNone && hs.Vote != was.Vote {
		c.Fail("I2", "%s changes its vote of term %d from %v to %v", hs.ID, hs.Term, was.Vote, hs.Vote)
	}
	if hs.Cfg.Version.Compare(was.Cfg.Version) < 0 {
		c.Fail("I11", "%s goes back from configuration %v to %v", hs.ID, was.Cfg.Version, hs.Cfg.Version)
	}
}

// config checks that no two different configurations of a cluster have the same version (I11).
func (c *Checker) config(cluster core.ClusterID, cfg core.Configuration) {
	key := configKey{version: cfg.Version}
	if cfg.Version.CTerm == 0 {
		key.cluster = cluster
	}
	was, ok := c.configs[key]
	if !ok {
		c.configs[key] = cfg
	} else if !slices.Equal(was.Members, cfg.Members) || !slices.Equal(was.Admissions, cfg.Admissions) ||
		!slices.Equal(was.Register, cfg.Register) {
		c.Fail("I11", "two configurations have the version %v", cfg.Version)
	}
}

// installed checks a configuration change made by a leader. It may change at most one voter, and a majority must have
// acknowledged the previous configuration in the same term (I11, R14).
func (c *Checker) installed(old core.Configuration, hs core.HardState) {
	next := hs.Cfg
	if next.Version != (core.ConfigVersion{CTerm: hs.Term, Ver: old.Version.Ver + 1}) || old.Version.CTerm != hs.Term {
		c.Fail("I11", "%s installs %v after %v in term %d", hs.ID, next.Version, old.Version, hs.Term)
	}
	apart := 0
	for _, pair := range [][2]core.Configuration{{old, next}, {next, old}} {
		for _, m := range pair[0].Members {
			if o, ok := pair[1].Member(m.ID); m.Voter && (!ok || !o.Voter || o.Inc != m.Inc) {
				apart++
			}
		}
	}
	if apart > 1 || !next.IsVoter(hs.ID) {
		c.Fail("I11", "%s installs %v, whose voters %v differ from %v by %d", hs.ID, next.Version, next.Voters(),
			old.Voters(), apart)
	}
	have := 0
	for _, m := range old.Members {
		if m.Voter && (m.Inc == hs.Inc || c.incarnation(m.Inc).acked[hs.Term] == old.Version) {
			have++
		}
	}
	if have < old.Majority() {
		c.Fail("R14", "%s installs %v when %d of the voters %v have acknowledged %v in term %d", hs.ID,
			next.Version, have,
			old.Voters(), old.Version, hs.Term)
	}
}

// OnSend checks a message as it leaves its node: the sender must not vote twice in a term, or go back to an older term
// or configuration (I2, I11).
func (c *Checker) OnSend(m core.Message) {
	n := c.incarnation(m.Inc)
	if n.excluded {
		if m.Type == core.MsgVote || m.Type == core.MsgVoteResp && m.OK || m.Type == core.MsgHB {
			c.Fail("R3", "%s, whose directory is a stale copy, sends %v in term %d", m.From, m.Type, m.Term)
		}
		return
	}
	if sent := n.sentTerm; m.Term < sent {
		c.Fail("I2", "%s sends %v of term %d after term %d", m.From, m.Type, m.Term, sent)
	}
	n.sentTerm = max(n.sentTerm, m.Term)
	n.reportedTerm = max(n.reportedTerm, m.Term)
	switch {
	case m.Type == core.MsgVote:
		c.voted(m, m.From)
	case m.Type == core.MsgVoteResp && m.OK:
		c.voted(m, m.To)
	case m.Type == core.MsgHBAck:
		if key := n.version; m.CfgVersion.Compare(key) < 0 {
			c.Fail("I11", "%s acknowledges configuration %v after %v", m.From, m.CfgVersion, key)
		}
		n.version = m.CfgVersion
		n.acked[m.Term] = m.CfgVersion
	}
	if m.Cfg != nil && m.Cfg.Version.CTerm > 0 { // bootstrap proposals may differ, so skip them
		c.config(m.ClusterID, *m.Cfg)
	}
}

func (c *Checker) voted(m core.Message, who core.NodeID) {
	votes := c.incarnation(m.Inc).votes
	if was, ok := votes[m.Term]; ok && was != who {
		c.Fail("I2", "%s votes for %s and for %s in term %d", m.From, was, who, m.Term)
	}
	votes[m.Term] = who
}

// OnSendPayload records the header of an outgoing application message. The sender must still know that term after a
// restart (I2).
func (c *Checker) OnSendPayload(h core.Header) {
	n := c.incarnation(h.Inc)
	n.reportedTerm = max(n.reportedTerm, h.Term)
}

// Leads records that a node is acting as the leader of a term, and checks that no other node has led that term (I1).
func (c *Checker) Leads(id core.NodeID, term core.Term) {
	if was, ok := c.leaders[term]; !ok {
		c.leaders[term] = &leadership{id: id, leading: -1}
	} else if was.id != id {
		c.Fail("I1", "%s and %s both lead term %d", was.id, id, term)
	}
}

// Leader returns the leader of a term, or "".
func (c *Checker) Leader(term core.Term) core.NodeID {
	if l, ok := c.leaders[term]; ok {
		return l.id
	}
	return ""
}

// OnEvent checks an event that a node has reported against I1, R9 and I13, and treats unexpected alarms as
// violations.
func (c *Checker) OnEvent(id core.NodeID, inc core.Inc, boot uint64, e core.Event) {
	switch e.Kind {
	case core.EventElected:
		c.Leads(id, e.Term)
		if was := c.leaders[e.Term]; was.id == id && was.boot > 0 {
			if was.inc != inc {
				c.Fail("I1", "%s (%v) and %s (%v) both lead term %d", was.id, was.inc, id, inc, e.Term)
			} else {
				c.Fail("R9", "%s leads term %d a second time", id, e.Term)
			}
		}
		c.leaders[e.Term] = &leadership{id: id, inc: inc, boot: boot, leading: -1}
	case core.EventLeading:
		l, ok := c.leaders[e.Term]
		if !ok || l.inc != inc || l.boot != boot || l.over {
			c.Fail("R9", "%s resumes leading term %d", id, e.Term)
			return
		}
		l.leading = c.Now
	case core.EventStepDown:
		for _, l := range c.leaders {
			if l.inc == inc && l.boot == boot {
				l.over = true
			}
		}
		c.rounds = slices.DeleteFunc(c.rounds, func(r round) bool { return r.id == id })
	case core.EventReconfigured:
		c.incarnation(inc).installing = true
	case core.EventRegister:
		c.incarnation(inc).installing = e.Role == core.RoleLeader // only the leader installs; followers adopt
	case core.EventRound:
		c.roundDone(id, e)
	case core.EventAlarm:
		// Expected: a late message from an earlier run, or a real stale copy.
		if e.Peer != "" || !c.MayParticipate(inc) {
			return
		}
		c.Fail("alarm", "%s: %s", id, e.Detail)
	default:
	}
}

// onRoundRequest records that a node has started heartbeat round seq to serve a read.
func (c *Checker) onRoundRequest(id core.NodeID, term core.Term, seq uint64) {
	c.rounds = append(c.rounds, round{id, term, seq, c.Now})
}

// roundDone checks that the reads completed by a heartbeat round are not stale: no leader of a later term may have
// been active before they started (I13).
func (c *Checker) roundDone(id core.NodeID, e core.Event) {
	c.rounds = slices.DeleteFunc(c.rounds, func(r round) bool {
		if r.id != id || r.term != e.Term || r.seq > e.Seq {
			return false
		}
		for t, l := range c.leaders {
			if t > r.term && l.leading >= 0 && l.leading < r.requested {
				c.Fail("I13", "%s serves a read in term %d that started at %v, when %s was already leading term %d",
					id, r.term, r.requested, l.id, t)
			}
		}
		return true
	})
}

// Lease describes a lease that a node has published, with its remaining duration according to that node's clocks.
type Lease struct {
	ID   core.NodeID
	Term core.Term
	Left time.Duration
}

// Leases checks that two nodes do not hold valid leases at the same instant, even if one of them is paused (I15).
func (c *Checker) Leases(a, b Lease) {
	if a.Left > 0 && b.Left > 0 {
		c.Fail("I15", "leases overlap: %s holds one for term %d (%v left), and %s holds one for term %d (%v left)",
			a.ID, a.Term, a.Left, b.ID, b.Term, b.Left)
	}
}
