package core

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

var (
	// ErrReconfiguring is returned by Reconfigure when the present configuration is not settled yet (R14), or a
	// leadership transfer is in progress. Try again in a moment.
	ErrReconfiguring = errors.New("the present configuration is not settled yet")
	// ErrUnsafe is returned by Reconfigure when the new voters that answer heartbeats are no majority.
	ErrUnsafe = errors.New("the remaining voters that answer would be no majority")
	// ErrNotMember is returned by Reconfigure when there is no such member, or it has another incarnation.
	ErrNotMember = errors.New("no such member")
	// ErrNoChange is returned by Reconfigure when the change has no effect.
	ErrNoChange = errors.New("the configuration has this state already")
	// ErrNotCaughtUp is returned by Reconfigure when the learner to promote has not caught up (R17).
	ErrNotCaughtUp = errors.New("the learner has not caught up")
	// ErrStillVoter is returned by Reconfigure when a new incarnation is to be added while the old one is a voter.
	// Demote the old one first (R26).
	ErrStillVoter = errors.New("the old incarnation is a voter: demote it first")
	// ErrTooManyMembers is returned by Reconfigure when the configuration has MaxMembers members already.
	ErrTooManyMembers = errors.New("too many members")
	// ErrSelf is returned by Reconfigure when the leader would lose its own vote. Transfer leadership first.
	ErrSelf = errors.New("the leader stays a voter: transfer leadership first")
)

// MaxMembers is the largest number of members in a configuration, learners included.
const MaxMembers = 64

// maxJoining limits the number of joining nodes that are remembered.
const maxJoining = 64

// Membership switches on automatic changes: nodes join, learners that have caught up are promoted, and voters that no
// member can reach are demoted (R16, R17, R26). Without it only Reconfigure changes a configuration.
type Membership struct {
	// DemoteAfter is how long a voter must have been silent before it is demoted. 0: never. Outdated voters do not
	// wait, see Hook.Outdated.
	DemoteAfter time.Duration
	// MaxVoters is the number of voters at which automatic promotion ends. 0: there is none.
	MaxVoters int
}

// ChangeKind is the type of a Change. Zero is invalid.
type ChangeKind uint8

// The changes. Each adds or removes at most one voter.
const (
	// Member becomes a learner; it replaces a learner with its id and another incarnation
	ChangeAdd     ChangeKind = iota + 1
	ChangePromote            // a learner becomes a voter
	ChangeDemote             // a voter becomes a learner
	ChangeRemove             // a member is removed and may not join again; or an invitation is withdrawn
	ChangeInvite             // a node may join (AdmissionInvited), whatever was decided before
	ChangeLeave              // a member becomes a learner that is not promoted automatically (R16)
	ChangeMove               // a member gets another address
)

// String returns the name for logs.
func (k ChangeKind) String() string {
	switch k {
	case ChangeAdd:
		return "add"
	case ChangePromote:
		return "promote"
	case ChangeDemote:
		return "demote"
	case ChangeRemove:
		return "remove"
	case ChangeInvite:
		return "invite"
	case ChangeLeave:
		return "leave"
	case ChangeMove:
		return "move"
	}
	return fmt.Sprintf("ChangeKind(%d)", uint8(k))
}

// Change is one change of a configuration. Member.Voter is ignored. ChangeAdd needs ID, Inc and Addr, ChangeMove
// needs ID and Addr, the others need ID. If Inc is set, it must be the member's.
type Change struct {
	Kind   ChangeKind
	Member Member
	Info   string // for ChangeInvite: Admission.Info; "" keeps the present one
}

type heardFrom struct {
	inc Inc
	at  Instant
}

// members is the volatile state of the membership.
type members struct {
	heard      map[NodeID]heardFrom // when a message of each member last counted
	pingSent   Instant
	configured map[NodeID]bool          // the ids that the peer list admits
	announced  map[NodeID]announcedAddr // addresses from Joins that are not in the configuration
	leaving    bool                     // this run has asked to leave, and was neither refused nor promoted since
	paused     bool                     // see Core.SetPaused
	// For a joining node: when it last sent Joins, the addresses that it learned, and the token for each node.
	joinSent     Instant
	learnedAddrs map[NodeID]string
	tokens       map[NodeID]uint64
	// Leader only.
	joinRequests map[NodeID]joinRequest
	caughtUp     map[NodeID]Instant        // since when a learner has been caught up
	removals     map[NodeID]pendingRemoval // requested removals of a vote, which wait for answers
	// the version since which the members are the same; later ones changed the register
	since ConfigVersion
}

func (m *members) init(c *Core) {
	m.configured = map[NodeID]bool{}
	for _, p := range c.opt.Peers {
		m.configured[p.ID] = len(c.opt.PeerInfo) == 0
	}
	m.heard = map[NodeID]heardFrom{}
	m.joinSent, m.pingSent = c.opt.Now, c.opt.Now
	c.noteMembers(c.opt.Now, Configuration{})
}

func (m *members) clone() members {
	d := *m
	d.heard, d.configured = maps.Clone(m.heard), maps.Clone(m.configured)
	d.announced = maps.Clone(m.announced)
	d.learnedAddrs = maps.Clone(m.learnedAddrs)
	d.tokens = maps.Clone(m.tokens)
	d.joinRequests = maps.Clone(m.joinRequests)
	d.caughtUp = maps.Clone(m.caughtUp)
	d.removals = maps.Clone(m.removals)
	return d
}

// noteMembers updates the volatile state after a change of the configuration. A new member counts as heard now, since
// this node did not listen for it before. An announced address is dropped when the configuration has new data of that
// node.
func (c *Core) noteMembers(now Instant, old Configuration) {
	c.noteReplaced(old)
	if c.selfVoter() && !old.IsVoter(c.hs.ID) {
		c.mem.leaving = false
	}
	for _, m := range c.hs.Cfg.Members {
		if o, _ := old.Member(m.ID); o.Inc != m.Inc || o.Addr != m.Addr {
			delete(c.mem.announced, m.ID)
		}
	}
	for id, g := range c.exitedRuns {
		if m, ok := c.hs.Cfg.Member(id); !ok || m.Inc != g.Inc {
			delete(c.exitedRuns, id)
		}
	}
	if c.opt.Membership == nil {
		return
	}
	for id, h := range c.mem.heard {
		if m, ok := c.hs.Cfg.Member(id); !ok || m.Inc != h.inc {
			delete(c.mem.heard, id)
		}
	}
	for _, m := range c.hs.Cfg.Members {
		if _, ok := c.mem.heard[m.ID]; !ok && m.ID != c.hs.ID {
			c.mem.heard[m.ID] = heardFrom{m.Inc, now}
		}
	}
}

// reachable returns the members that this node has heard within DemoteAfter. It returns false if this node does not
// keep track of them. A node of a version without this list answers false as well, which prevents demotions.
func (c *Core) reachable(now Instant) ([]NodeID, bool) {
	if k := c.opt.Membership; k == nil || k.DemoteAfter <= 0 {
		return nil, false
	}
	var out []NodeID
	for _, m := range c.hs.Cfg.Members {
		if m.ID != c.hs.ID && !c.silentHere(now, m.ID) {
			out = append(out, m.ID)
		}
	}
	return out, true
}

func (c *Core) silentHere(now Instant, id NodeID) bool {
	k := c.opt.Membership
	return k != nil && k.DemoteAfter > 0 && now.SinceMin(c.mem.heard[id].at) >= k.DemoteAfter
}

// Reconfigure installs the next configuration (R14). It returns when the write is queued, and an EventReconfigured
// follows. Other nodes receive the configuration once it is durable here. The leader itself must stay a voter.
func (c *Core) Reconfigure(now Instant, ch Change) error {
	return c.membersFirst(now, c.reconfigure(now, ch))
}

func (c *Core) reconfigure(now Instant, ch Change) error {
	if err := c.settled(); err != nil {
		return err
	}
	ms, err := c.nextMembers(now, ch)
	if err != nil {
		return err
	}
	admissions, err := c.nextAdmissions(ch)
	if err != nil {
		return err
	}
	next := NewConfig(ConfigVersion{c.hs.Term, c.hs.Cfg.Version.Ver + 1}, ms, admissions...)
	next.Register = c.hs.Cfg.Register
	if !c.majorityAnswers(now, next) {
		return ErrUnsafe
	}
	c.install(now, next, ch)
	c.runCommands(now)
	return nil
}

// Settled returns nil when a majority has the present configuration and everything that is committed. From then on
// neither can be lost, and Reconfigure is possible. Otherwise the error has the reason.
func (c *Core) Settled(now Instant) error { return c.membersFirst(now, c.settled()) }

// settled checks the conditions of R14 that do not depend on the change.
func (c *Core) settled() error {
	if c.role != RoleLeader || c.takingOver {
		return ErrNotLeader
	}
	if c.transfer != nil {
		return fmt.Errorf("%w: a leadership transfer is in progress", ErrReconfiguring)
	}
	invariant(c.hs.Cfg.Version.CTerm == c.hs.Term, "R6: leader of term %d has configuration %+v", c.hs.Term,
		c.hs.Cfg.Version)
	if c.durableCfg.Version != c.hs.Cfg.Version {
		return fmt.Errorf("%w: it is not durable on the leader", ErrReconfiguring)
	}
	have := 0
	for _, id := range c.hs.Cfg.Voters() {
		if a := c.acks[id]; id == c.hs.ID || a.received && a.cfgKey == c.hs.Cfg.Version {
			have++
		}
	}
	if have < c.hs.Cfg.Majority() {
		return fmt.Errorf("%w: %d of %d voters have it", ErrReconfiguring, have, len(c.hs.Cfg.Voters()))
	}
	if !c.hook.MayReconfigure() {
		return fmt.Errorf("%w: a majority has not acknowledged all that is committed", ErrReconfiguring)
	}
	return nil
}

// nextMembers returns the members after a change.
func (c *Core) nextMembers(now Instant, ch Change) ([]Member, error) {
	ms := slices.Clone(c.hs.Cfg.Members)
	i := slices.IndexFunc(ms, func(m Member) bool { return m.ID == ch.Member.ID })
	if ch.Member.ID == c.hs.ID && ch.Kind != ChangeMove {
		if ch.Kind == ChangePromote || ch.Kind == ChangeInvite && ch.Info == "" {
			return nil, ErrNoChange // this node is a voter already
		}
		return nil, ErrSelf
	}
	if ch.Kind == ChangeAdd {
		m := Member{ID: ch.Member.ID, Inc: ch.Member.Inc, Addr: ch.Member.Addr}
		if m.ID == "" || m.Inc == (Inc{}) || m.Addr == "" {
			return nil, fmt.Errorf("%w: a new member needs id, incarnation and address", ErrNotMember)
		}
		if i < 0 {
			if len(ms) >= MaxMembers {
				return nil, fmt.Errorf("%w: there are %d", ErrTooManyMembers, len(ms))
			}
			return append(ms, m), nil
		}
		if ms[i].Inc == m.Inc {
			return nil, ErrNoChange
		}
		if ms[i].Voter {
			return nil, ErrStillVoter
		}
		ms[i] = m
		return ms, nil
	}
	if ch.Kind == ChangeInvite {
		return ms, nil
	}
	if admission, _ := c.hs.Cfg.Admission(ch.Member.ID); ch.Kind == ChangeRemove && i < 0 && admission.State != 0 {
		if admission.State == AdmissionRemoved && admission.Info == "" {
			return nil, ErrNoChange
		}
		return ms, nil // withdraws an invitation that was not used, or erases the Info of a removed node
	}
	if i < 0 || ch.Member.Inc != (Inc{}) && ms[i].Inc != ch.Member.Inc {
		return nil, fmt.Errorf("%w: %s", ErrNotMember, ch.Member.ID)
	}
	switch ch.Kind {
	case ChangePromote:
		if ms[i].Voter {
			return nil, ErrNoChange
		}
		switch since, ok := c.mem.caughtUp[ms[i].ID]; {
		case !c.isCaughtUp(now, ms[i].ID):
			return nil, ErrNotCaughtUp
		case !ok || now.SinceMin(since) < c.promoteAfter():
			return nil, fmt.Errorf("%w: %s caught up only a moment ago", ErrReconfiguring, ms[i].ID)
		}
		ms[i].Voter = true
	case ChangeDemote:
		if !ms[i].Voter {
			return nil, ErrNoChange
		}
		ms[i].Voter = false
	case ChangeLeave:
		if admission, _ := c.hs.Cfg.Admission(ms[i].ID); !ms[i].Voter && admission.State == AdmissionNoVote {
			return nil, ErrNoChange
		}
		ms[i].Voter = false
	case ChangeRemove:
		ms = slices.Delete(ms, i, i+1)
	case ChangeMove:
		if ch.Member.Addr == "" || ms[i].Addr == ch.Member.Addr {
			return nil, ErrNoChange
		}
		ms[i].Addr = ch.Member.Addr
	default:
		return nil, fmt.Errorf("%w: %v", ErrNoChange, ch.Kind)
	}
	return ms, nil
}

// majorityAnswers reports whether a majority of the voters of a configuration answers heartbeats at present.
func (c *Core) majorityAnswers(now Instant, cfg Configuration) bool {
	n := 0
	for _, id := range cfg.Voters() {
		if id == c.hs.ID || c.answers(now, id) {
			n++
		}
	}
	return n >= cfg.Majority()
}

func (c *Core) answers(now Instant, id NodeID) bool {
	a := c.acks[id]
	return a.received && now.SinceMax(a.sent) <= c.timing.MinElection
}

// silentSince returns how long ago a member last answered a heartbeat, or the time since the election if it never
// did.
func (c *Core) silentSince(now Instant, id NodeID) time.Duration {
	if a := c.acks[id]; a.received {
		return now.SinceMin(a.sent)
	}
	return now.SinceMin(c.electedAt)
}

func (c *Core) install(now Instant, next Configuration, ch Change) {
	old := c.hs.Cfg
	invariant(next.Version.Compare(old.Version) > 0, "I11: configuration would fall from %+v to %+v", old.Version,
		next.Version)
	invariant(voterDifference(old, next) <= 1, "R14: %v of %s changes more than one voter", ch.Kind, ch.Member.ID)
	invariant(next.IsVoter(c.hs.ID), "R14: the leader would lose its vote")
	c.hs.Cfg, c.mem.since = next, next.Version
	c.dirty = true
	c.nextWrite.installed = true
	id := ch.Member.ID
	if ch.Kind == ChangeAdd || ch.Kind == ChangeRemove {
		delete(c.acks, id) // they belong to the incarnation that was replaced or removed
	}
	if ch.Kind != ChangeDemote { // a demotion may make room for a joining node
		delete(c.mem.joinRequests, id)
	}
	delete(c.mem.caughtUp, id)
	c.mem.removals = nil // they belong to the previous configuration
	c.noteMembers(now, old)
	c.event(Event{Kind: EventReconfigured, Peer: id, Cfg: next.Version, Detail: ch.Kind.String()})
	c.event(Event{Kind: EventConfig, Cfg: next.Version})
	c.observe(now)
}

// voterDifference counts the voters that only one of two configurations has. Another incarnation is another voter.
func voterDifference(a, b Configuration) int {
	n := 0
	count := func(x, y Configuration) {
		for _, m := range x.Members {
			if o, ok := y.Member(m.ID); m.Voter && (!ok || !o.Voter || o.Inc != m.Inc) {
				n++
			}
		}
	}
	count(a, b)
	count(b, a)
	return n
}

func setBounded[V any](m map[NodeID]V, id NodeID, v V) map[NodeID]V {
	if m == nil || len(m) >= maxJoining {
		m = map[NodeID]V{}
	}
	m[id] = v
	return m
}
