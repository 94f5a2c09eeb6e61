package core

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

var (
	// ErrReconfiguring is returned by Reconfigure when the current configuration is not settled yet (R14), or a
	// leadership transfer is in progress. Try again in a moment.
	ErrReconfiguring = errors.New("a configuration change is still in progress")
	// ErrUnsafe is returned by Reconfigure when the new voters that answer heartbeats are no majority.
	ErrUnsafe = errors.New("the remaining responsive voters would not form a majority")
	// ErrNotMember is returned by Reconfigure when there is no such member, or it has another incarnation.
	ErrNotMember = errors.New("no such member")
	// ErrNoChange is returned by Reconfigure when the change has no effect.
	ErrNoChange = errors.New("the configuration already contains this change")
	// ErrNotCaughtUp is returned by Reconfigure when the learner to promote has not caught up (R17).
	ErrNotCaughtUp = errors.New("the learner has not caught up")
	// ErrStillVoter is returned by Reconfigure when a new incarnation is to be added while the old one is a voter.
	// Demote the old one first (R26.10).
	ErrStillVoter = errors.New("the member's previous incarnation is still a voter: demote the member first")
	// ErrTooManyMembers is returned by Reconfigure when the configuration has MaxMembers members already.
	ErrTooManyMembers = errors.New("too many members")
	// ErrSelf is returned by Reconfigure when the leader would lose its own vote. Transfer leadership first.
	ErrSelf = errors.New("the leader cannot be demoted or removed: transfer leadership first")
)

// MaxMembers is the largest number of members in a configuration, learners included.
const MaxMembers = 64

// maxJoining limits the number of joining nodes that are remembered.
const maxJoining = 64

// Membership switches on automatic changes: nodes join, learners that have caught up are promoted, and voters that no
// member can reach are demoted (R16, R17, R26.9). Without it only Reconfigure changes a configuration.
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
	// ChangeAdd makes Member a learner. It replaces a learner with the same id and another incarnation.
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
	Info   string // for ChangeInvite: Admission.Info; "" keeps the current one
}

// peerContact records when a message of an incarnation last counted.
type peerContact struct {
	inc Inc
	at  Instant
}

// membershipState is the volatile state of the membership.
type membershipState struct {
	heard      map[NodeID]peerContact   // when a message of each member last counted
	pingSent   Instant                  // when silent members were probed last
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
	// since is the oldest version of this term that has the current members. Later versions have changed only the
	// register, so a node with any of them knows who the members are.
	since ConfigVersion
}

func (m *membershipState) init(c *Core) {
	m.configured = map[NodeID]bool{}
	for _, p := range c.opt.Peers {
		m.configured[p.ID] = len(c.opt.PeerInfo) == 0
	}
	m.heard = map[NodeID]peerContact{}
	m.joinSent = c.opt.Now
	m.pingSent = c.opt.Now
	c.recordMembers(c.opt.Now, Configuration{})
}

func (m *membershipState) clone() membershipState {
	d := *m
	d.heard = maps.Clone(m.heard)
	d.configured = maps.Clone(m.configured)
	d.announced = maps.Clone(m.announced)
	d.learnedAddrs = maps.Clone(m.learnedAddrs)
	d.tokens = maps.Clone(m.tokens)
	d.joinRequests = maps.Clone(m.joinRequests)
	d.caughtUp = maps.Clone(m.caughtUp)
	d.removals = maps.Clone(m.removals)
	return d
}

// recordMembers updates the volatile state after the configuration has changed from old.
func (c *Core) recordMembers(now Instant, old Configuration) {
	c.alarmIfReplaced(old)
	// A promotion ends this run's leave.
	if c.isVoter() && !old.IsVoter(c.hs.ID) {
		c.mem.leaving = false
	}
	// An address from a Join is outdated once the configuration has new data about that node.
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
	// A new member counts as heard now. This node did not listen for it before, and must not report it as silent.
	for _, m := range c.hs.Cfg.Members {
		if _, ok := c.mem.heard[m.ID]; !ok && m.ID != c.hs.ID {
			c.mem.heard[m.ID] = peerContact{m.Inc, now}
		}
	}
}

// reachableMembers returns the members from which this node has received a message within DemoteAfter. The leader
// demotes no voter that is in such a list (R16). It returns false if this node does not keep track of the members. The
// leader then assumes that this node reaches all of them. A node of a version without the list answers false as well.
func (c *Core) reachableMembers(now Instant) ([]NodeID, bool) {
	if k := c.opt.Membership; k == nil || k.DemoteAfter <= 0 {
		return nil, false
	}
	var out []NodeID
	for _, m := range c.hs.Cfg.Members {
		if m.ID != c.hs.ID && !c.isSilentLocally(now, m.ID) {
			out = append(out, m.ID)
		}
	}
	return out, true
}

// isSilentLocally reports whether this node has received no message of a member for DemoteAfter.
func (c *Core) isSilentLocally(now Instant, id NodeID) bool {
	k := c.opt.Membership
	return k != nil && k.DemoteAfter > 0 && now.SinceMin(c.mem.heard[id].at) >= k.DemoteAfter
}

// Reconfigure installs the next configuration. It returns when the write is queued, and an EventReconfigured follows.
// Other nodes receive the configuration once it is durable here. The leader itself must stay a voter.
//
// A change adds or removes at most one voter, so every majority of the old voters shares a node with every majority of
// the new ones. That holds only for neighbouring configurations, so the current one must be settled first (R14).
func (c *Core) Reconfigure(now Instant, ch Change) error {
	return c.prioritizeMemberChange(now, c.reconfigure(now, ch))
}

func (c *Core) reconfigure(now Instant, ch Change) error {
	if err := c.checkSettled(); err != nil {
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
	// The new configuration takes effect without a commit. If no majority of its voters answers, the cluster stops, and
	// cannot even undo the change.
	if !c.quorumActive(now, next) {
		return ErrUnsafe
	}
	c.installConfig(now, next, ch)
	c.runCommands(now)
	return nil
}

// Settled returns nil when a majority has the current configuration and everything that is committed. From then on
// neither can be lost, and Reconfigure is possible. Otherwise the error has the reason.
func (c *Core) Settled(now Instant) error { return c.prioritizeMemberChange(now, c.checkSettled()) }

// checkSettled returns nil if the current configuration may be replaced. It checks the conditions that do not depend on
// the change (R14).
func (c *Core) checkSettled() error {
	if !c.isActiveLeader() {
		return ErrNotLeader
	}
	// The target of a transfer needs the latest configuration to win.
	if c.transfer != nil {
		return fmt.Errorf("%w: a leadership transfer is in progress", ErrReconfiguring)
	}
	invariant(c.hs.Cfg.Version.CTerm == c.hs.Term, "R6: leader of term %d has configuration %+v", c.hs.Term,
		c.hs.Cfg.Version)
	if c.durableCfg.Version != c.hs.Cfg.Version {
		return fmt.Errorf("%w: the leader has not stored the current configuration yet", ErrReconfiguring)
	}
	// A majority must have the current configuration, and must have reported that in this term. Then no candidate with
	// an older configuration can win any more, because these voters refuse it (R5). Without this wait, two changes in a
	// row could produce two majorities that share no voter.
	have := 0
	for _, id := range c.hs.Cfg.Voters() {
		a := c.acks[id]
		acknowledged := a.received && a.cfgKey == c.hs.Cfg.Version
		if id == c.hs.ID || acknowledged {
			have++
		}
	}
	if have < c.hs.Cfg.Majority() {
		return fmt.Errorf("%w: only %d of %d voters have stored the current configuration",
			ErrReconfiguring, have, len(c.hs.Cfg.Voters()))
	}
	// Data that was committed under an earlier configuration may be on only a minority of the current voters. After one
	// more change, a majority without any of those nodes could elect a leader, and the data would be lost.
	if !c.hook.MayReconfigure() {
		return fmt.Errorf("%w: a majority has not yet acknowledged all committed data", ErrReconfiguring)
	}
	return nil
}

// nextMembers returns the members after a change, or the reason why the change is refused.
func (c *Core) nextMembers(now Instant, ch Change) ([]Member, error) {
	ms := slices.Clone(c.hs.Cfg.Members)
	i := slices.IndexFunc(ms, func(m Member) bool { return m.ID == ch.Member.ID })
	// The leader counts itself in each majority, so it must stay a voter. Only its address may change (R14).
	if ch.Member.ID == c.hs.ID && ch.Kind != ChangeMove {
		plainInvitation := ch.Kind == ChangeInvite && ch.Info == ""
		if ch.Kind == ChangePromote || plainInvitation {
			return nil, ErrNoChange // this node is a voter already
		}
		return nil, ErrSelf
	}
	if ch.Kind == ChangeAdd {
		return addLearner(ms, i, ch.Member)
	}
	if ch.Kind == ChangeInvite {
		return ms, nil // only the admissions change
	}
	// The removal of a node that is not a member changes only its admission. It withdraws an invitation that was not
	// used, or erases the Info of a removed node.
	admission, _ := c.hs.Cfg.Admission(ch.Member.ID)
	if ch.Kind == ChangeRemove && i < 0 && admission.State != 0 {
		if admission.State == AdmissionRemoved && admission.Info == "" {
			return nil, ErrNoChange
		}
		return ms, nil
	}

	// All other changes need an existing member. A change that names an incarnation must not affect its successor.
	if i < 0 || (ch.Member.Inc != (Inc{}) && ms[i].Inc != ch.Member.Inc) {
		return nil, fmt.Errorf("%w: %s", ErrNotMember, ch.Member.ID)
	}
	switch ch.Kind {
	case ChangePromote:
		if ms[i].Voter {
			return nil, ErrNoChange
		}
		// A voter that is behind may enlarge the majority, but cannot acknowledge anything new yet (R17).
		if !c.isCaughtUp(now, ms[i].ID) {
			return nil, ErrNotCaughtUp
		}
		since, ok := c.mem.caughtUp[ms[i].ID]
		if !ok || now.SinceMin(since) < c.promotionDelay() {
			return nil, fmt.Errorf("%w: %s caught up only a moment ago", ErrReconfiguring, ms[i].ID)
		}
		ms[i].Voter = true
	case ChangeDemote:
		if !ms[i].Voter {
			return nil, ErrNoChange
		}
		ms[i].Voter = false
	case ChangeLeave:
		if !ms[i].Voter && admission.State == AdmissionNoVote {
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

// addLearner adds m to ms as a learner. i is the index of the member with the same id, or negative if there is none.
func addLearner(ms []Member, i int, m Member) ([]Member, error) {
	m.Voter = false
	if m.ID == "" || m.Inc == (Inc{}) || m.Addr == "" {
		return nil, fmt.Errorf("%w: a new member requires an id, an incarnation and an address", ErrNotMember)
	}
	if i < 0 {
		if len(ms) >= MaxMembers {
			return nil, fmt.Errorf("%w: the cluster already has %d members", ErrTooManyMembers, len(ms))
		}
		return append(ms, m), nil
	}
	if ms[i].Inc == m.Inc {
		return nil, ErrNoChange
	}
	// A new incarnation replaces only a learner. The old one must lose its vote in a change of its own (R26.10).
	if ms[i].Voter {
		return nil, ErrStillVoter
	}
	ms[i] = m
	return ms, nil
}

// quorumActive reports whether a majority of the voters of a configuration answers heartbeats at present.
func (c *Core) quorumActive(now Instant, cfg Configuration) bool {
	n := 0
	for _, id := range cfg.Voters() {
		if id == c.hs.ID || c.recentlyAcked(now, id) {
			n++
		}
	}
	return n >= cfg.Majority()
}

// recentlyAcked reports whether a member has acknowledged a heartbeat that was sent within the last election timeout.
func (c *Core) recentlyAcked(now Instant, id NodeID) bool {
	a := c.acks[id]
	return a.received && now.SinceMax(a.sent) <= c.timing.MinElection
}

// timeSinceAck returns how long ago a member last answered a heartbeat, or the time since the election if it never
// did.
func (c *Core) timeSinceAck(now Instant, id NodeID) time.Duration {
	if a := c.acks[id]; a.received {
		return now.SinceMin(a.sent)
	}
	return now.SinceMin(c.electedAt)
}

// installConfig makes next the leader's configuration, and queues its write. There is no separate commit: as in Raft, a
// node uses the latest configuration that it has. The election uses it at once. Heartbeats carry it, and commits are
// counted with it, only when it is durable here (R10).
func (c *Core) installConfig(now Instant, next Configuration, ch Change) {
	old := c.hs.Cfg
	invariant(next.Version.Compare(old.Version) > 0, "I11: configuration would fall from %+v to %+v", old.Version,
		next.Version)
	invariant(voterDifference(old, next) <= 1, "R14: %v of %s changes more than one voter", ch.Kind, ch.Member.ID)
	invariant(next.IsVoter(c.hs.ID), "R14: the leader would lose its vote")
	c.hs.Cfg = next
	c.mem.since = next.Version
	c.dirty = true
	c.nextWrite.installed = true
	id := ch.Member.ID
	if ch.Kind == ChangeAdd || ch.Kind == ChangeRemove {
		// The acknowledgements belong to the incarnation that was replaced or removed. An empty directory must not
		// inherit them.
		delete(c.acks, id)
	}
	// A request to join is done now, except after a demotion. That is only the first step in the replacement of an old
	// incarnation, see processNextJoin.
	if ch.Kind != ChangeDemote {
		delete(c.mem.joinRequests, id)
	}
	delete(c.mem.caughtUp, id)
	// The pending removals of votes were judged by the voters of the previous configuration.
	c.mem.removals = nil
	c.recordMembers(now, old)
	c.emitEvent(Event{Kind: EventReconfigured, Peer: id, Cfg: next.Version, Detail: ch.Kind.String()})
	c.emitEvent(Event{Kind: EventConfig, Cfg: next.Version})
	c.notifyHook(now)
}

// voterDifference counts the voters that only one of two configurations has. Another incarnation is another voter.
func voterDifference(a, b Configuration) int {
	n := 0
	count := func(x, y Configuration) {
		for _, m := range x.Members {
			o, ok := y.Member(m.ID)
			votesInBoth := ok && o.Voter && o.Inc == m.Inc
			if m.Voter && !votesInBoth {
				n++
			}
		}
	}
	count(a, b)
	count(b, a)
	return n
}

// setBounded sets an entry and returns the map. Nodes that are no members can cause entries, so the size must be
// limited. A full map starts again empty. That only delays things, because requests are repeated.
func setBounded[V any](m map[NodeID]V, id NodeID, v V) map[NodeID]V {
	if m == nil || len(m) >= maxJoining {
		m = map[NodeID]V{}
	}
	m[id] = v
	return m
}
