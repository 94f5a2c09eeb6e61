package raftifytest

import (
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Violation describes a broken invariant of PROTOCOL.md.
type Violation struct {
	Invariant string // for example "I1"
	At        time.Duration
	Detail    string
}

// Error implements error.
func (v *Violation) Error() string {
	return fmt.Sprintf("%s broken at %v: %s", v.Invariant, v.At, v.Detail)
}

type incTerm struct {
	inc  core.Inc
	term core.Term
}

type leadership struct {
	id      core.NodeID
	inc     core.Inc
	boot    uint64
	leading time.Duration // when its takeover was done; -1: not yet
	over    bool
}

type round struct {
	id        core.NodeID
	term      core.Term
	seq       uint64
	requested time.Duration
}

// Checker checks the elections of a cluster: what nodes write, send and report, and their leases. Call its methods in
// the order of true time. It is not safe for concurrent use.
type Checker struct {
	violations  []*Violation
	register    registerChecker
	leaders     map[core.Term]*leadership
	votes       map[incTerm]core.NodeID         // votes that were sent
	highestTerm map[core.Inc]core.Term          // the highest term that each has sent
	versions    map[core.Inc]core.ConfigVersion // the newest configuration that each has acknowledged
	members     map[core.ConfigVersion]configIdentity
	written     map[core.Inc]core.HardState
	rounds      []round
	acked       map[incTerm]core.ConfigVersion // the newest configuration that each acknowledged in each term
	restored    map[core.Inc]bool              // these run on an old copy of a folder, and must not use its rights
	installing  map[core.Inc]bool              // these have installed a configuration that they have not written yet
}

// NewChecker returns an empty checker.
func NewChecker() *Checker {
	return &Checker{
		leaders: map[core.Term]*leadership{}, votes: map[incTerm]core.NodeID{}, highestTerm: map[core.Inc]core.Term{},
		versions: map[core.Inc]core.ConfigVersion{}, members: map[core.ConfigVersion]configIdentity{},
		written: map[core.Inc]core.HardState{},
		acked:   map[incTerm]core.ConfigVersion{}, installing: map[core.Inc]bool{}, restored: map[core.Inc]bool{},
	}
}

// Err returns the first violation, or nil.
func (k *Checker) Err() error {
	if len(k.violations) == 0 {
		return nil
	}
	return k.violations[0]
}

// Violations returns all violations in the order of time.
func (k *Checker) Violations() []*Violation { return slices.Clone(k.violations) }

// Fail records a violation that another checker has found.
func (k *Checker) Fail(at time.Duration, invariant, format string, args ...any) {
	k.violations = append(k.violations, &Violation{invariant, at, fmt.Sprintf(format, args...)})
}

// Restored is called when the folder of an incarnation was replaced by an old copy. From then on it must not vote,
// campaign or lead (R3).
func (k *Checker) Restored(inc core.Inc) { k.restored[inc] = true }

// Undetected is called for an old copy that R3 could not detect in time. It may use its rights, and be given up later.
func (k *Checker) Undetected(inc core.Inc) { k.restored[inc] = false }

// Started is called with the durable state of a node that starts (I2).
func (k *Checker) Started(at time.Duration, hs core.HardState) {
	if k.restored[hs.Inc] {
		return
	}
	if sent := k.highestTerm[hs.Inc]; hs.Term < sent {
		k.Fail(at, "I2", "%s restarts in term %d, but sent term %d before", hs.ID, hs.Term, sent)
	}
	if who, ok := k.votes[incTerm{hs.Inc, hs.Term}]; ok && hs.Vote != (core.Vote{Kind: core.VoteFor, ID: who}) {
		k.Fail(at, "I2", "%s restarts in term %d with vote %v, but voted for %s before", hs.ID, hs.Term, hs.Vote, who)
	}
	if key := k.versions[hs.Inc]; hs.Cfg.Version.Compare(key) < 0 {
		k.Fail(at, "I11", "%s restarts with configuration %v, but acknowledged %v before", hs.ID, hs.Cfg.Version, key)
	}
	if hs.Vote.Kind == 0 {
		hs.Vote.Kind = core.VoteNone // a new folder
	}
	k.written[hs.Inc] = hs
}

// Wrote is called with each hard state that a node writes (I2, I11).
func (k *Checker) Wrote(at time.Duration, hs core.HardState) {
	if k.restored[hs.Inc] {
		return
	}
	was, ok := k.written[hs.Inc]
	k.written[hs.Inc] = hs
	k.config(at, hs.Cfg)
	if !ok {
		return
	}
	if k.installing[hs.Inc] {
		delete(k.installing, hs.Inc)
		k.installed(at, was.Cfg, hs)
	}
	if hs.Term < was.Term {
		k.Fail(at, "I2", "%s writes term %d after %d", hs.ID, hs.Term, was.Term)
	}
	if hs.Term == was.Term && was.Vote.Kind != core.VoteNone && hs.Vote != was.Vote {
		k.Fail(at, "I2", "%s changes its vote of term %d from %v to %v", hs.ID, hs.Term, was.Vote, hs.Vote)
	}
	if hs.Cfg.Version.Compare(was.Cfg.Version) < 0 {
		k.Fail(at, "I11", "%s goes back from configuration %v to %v", hs.ID, was.Cfg.Version, hs.Cfg.Version)
	}
}

// configIdentity holds the parts that two configurations with one version must share.
type configIdentity struct {
	members    core.ClusterID
	admissions string
	register   string
}

// config checks that a version identifies one configuration (I11) of a cluster.
func (k *Checker) config(at time.Duration, c core.Configuration) {
	if c.Version.CTerm == 0 {
		return // bootstrap: proposals of several clusters may have the same version
	}
	h := configIdentity{c.Hash(), fmt.Sprint(c.Admissions), string(c.Register)}
	if was, ok := k.members[c.Version]; ok && was != h {
		k.Fail(at, "I11", "two configurations have the version %v", c.Version)
	}
	k.members[c.Version] = h
}

// installed checks a leader's change of the configuration (I11, R14).
func (k *Checker) installed(at time.Duration, old core.Configuration, hs core.HardState) {
	next := hs.Cfg
	if next.Version != (core.ConfigVersion{CTerm: hs.Term, Ver: old.Version.Ver + 1}) || old.Version.CTerm != hs.Term {
		k.Fail(at, "I11", "%s installs %v after %v in term %d", hs.ID, next.Version, old.Version, hs.Term)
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
		k.Fail(at, "I11", "%s installs %v, whose voters %v differ from %v by %d", hs.ID, next.Version, next.Voters(),
			old.Voters(), apart)
	}
	have := 0
	for _, m := range old.Members {
		if m.Voter && (m.Inc == hs.Inc || k.acked[incTerm{m.Inc, hs.Term}] == old.Version) {
			have++
		}
	}
	if have < old.Majority() {
		k.Fail(at, "R14", "%s installs %v when %d of the voters %v have acknowledged %v in term %d", hs.ID,
			next.Version, have,
			old.Voters(), old.Version, hs.Term)
	}
}

// Sent is called with each message when it leaves its node (I2, I11).
func (k *Checker) Sent(at time.Duration, m core.Message) {
	if k.restored[m.Inc] {
		if m.Type == core.MsgVote || m.Type == core.MsgVoteResp && m.OK || m.Type == core.MsgHB {
			k.Fail(at, "R3", "%s, whose folder is an old copy, sends %v in term %d", m.From, m.Type, m.Term)
		}
		return
	}
	if sent := k.highestTerm[m.Inc]; m.Term < sent {
		k.Fail(at, "I2", "%s sends %v of term %d after term %d", m.From, m.Type, m.Term, sent)
	}
	k.highestTerm[m.Inc] = max(k.highestTerm[m.Inc], m.Term)
	switch {
	case m.Type == core.MsgVote:
		k.voted(at, m, m.From)
	case m.Type == core.MsgVoteResp && m.OK:
		k.voted(at, m, m.To)
	case m.Type == core.MsgHBAck:
		if key := k.versions[m.Inc]; m.CfgVersion.Compare(key) < 0 {
			k.Fail(at, "I11", "%s acknowledges configuration %v after %v", m.From, m.CfgVersion, key)
		}
		k.versions[m.Inc] = m.CfgVersion
		k.acked[incTerm{m.Inc, m.Term}] = m.CfgVersion
	}
	if m.Cfg != nil {
		k.config(at, *m.Cfg)
	}
}

func (k *Checker) voted(at time.Duration, m core.Message, who core.NodeID) {
	key := incTerm{m.Inc, m.Term}
	if was, ok := k.votes[key]; ok && was != who {
		k.Fail(at, "I2", "%s votes for %s and for %s in term %d", m.From, was, who, m.Term)
	}
	k.votes[key] = who
}

// Happened is called with each event of a node (I1, R9, I13 and alarms).
func (k *Checker) Happened(at time.Duration, id core.NodeID, inc core.Inc, boot uint64, e core.Event) {
	switch e.Kind {
	case core.EventElected:
		if was, ok := k.leaders[e.Term]; ok {
			if was.inc != inc {
				k.Fail(at, "I1", "%s (%v) and %s (%v) both lead term %d", was.id, was.inc, id, inc, e.Term)
			} else {
				k.Fail(at, "R9", "%s leads term %d a second time", id, e.Term)
			}
		}
		k.leaders[e.Term] = &leadership{id: id, inc: inc, boot: boot, leading: -1}
	case core.EventLeading:
		l, ok := k.leaders[e.Term]
		if !ok || l.inc != inc || l.boot != boot || l.over {
			k.Fail(at, "R9", "%s resumes leading term %d", id, e.Term)
			return
		}
		l.leading = at
	case core.EventStepDown:
		for _, l := range k.leaders {
			if l.inc == inc && l.boot == boot {
				l.over = true
			}
		}
		k.rounds = slices.DeleteFunc(k.rounds, func(r round) bool { return r.id == id })
	case core.EventReconfigured:
		k.installing[inc] = true
	case core.EventRegister:
		k.installing[inc] = e.Role == core.RoleLeader // others adopt it
	case core.EventRound:
		k.roundDone(at, id, e)
	case core.EventAlarm:
		if e.Peer != "" || k.restored[inc] { // a late message of an earlier run, or a true objection
			return
		}
		k.Fail(at, "alarm", "%s: %s", id, e.Detail)
	default:
	}
}

// RoundAsked is called when a node starts heartbeat round seq of a term for a read.
func (k *Checker) RoundAsked(at time.Duration, id core.NodeID, term core.Term, seq uint64) {
	k.rounds = append(k.rounds, round{id, term, seq, at})
}

// roundDone checks a read (I13): no later leader may have led before the read began.
func (k *Checker) roundDone(at time.Duration, id core.NodeID, e core.Event) {
	k.rounds = slices.DeleteFunc(k.rounds, func(r round) bool {
		if r.id != id || r.term != e.Term || r.seq > e.Seq {
			return false
		}
		for t, l := range k.leaders {
			if t > r.term && l.leading >= 0 && l.leading < r.requested {
				k.Fail(at, "I13", "%s serves a read in term %d that began at %v, when %s already led term %d",
					id, r.term, r.requested, l.id, t)
			}
		}
		return true
	})
}

// Lease is a published lease, and how long it is still valid by its owner's clocks.
type Lease struct {
	ID   core.NodeID
	Term core.Term
	Left time.Duration
}

// Leases is called with the leases of all running nodes at one instant, paused ones included (I15).
func (k *Checker) Leases(at time.Duration, ls ...Lease) {
	holder := -1
	for i, l := range ls {
		if l.Left <= 0 {
			continue
		}
		if holder >= 0 {
			h := ls[holder]
			k.Fail(at, "I15", "%s holds the lease of term %d for another %v, and %s that of term %d for another %v",
				h.ID, h.Term, h.Left, l.ID, l.Term, l.Left)
			return
		}
		holder = i
	}
}
