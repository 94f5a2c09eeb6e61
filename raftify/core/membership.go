package core

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

var (
	// ErrReconfiguring is returned by [Core.Reconfigure] when the change has to wait, typically because a majority has
	// not stored the previous change yet (R14), or because a leadership transfer is in progress. Retry after a short
	// delay.
	ErrReconfiguring = errors.New("a configuration change is still in progress")
	// ErrUnsafe is returned by [Core.Reconfigure] when the voters that respond to heartbeats would not form a majority
	// after the change.
	ErrUnsafe = errors.New("the remaining responsive voters would not form a majority")
	// ErrNotMember is returned by [Core.Reconfigure] when no member has the given id, or the member has a different
	// data directory ([Inc]).
	ErrNotMember = errors.New("no such member")
	// ErrNoChange is returned by [Core.Reconfigure] when the change would have no effect.
	ErrNoChange = errors.New("the configuration already contains this change")
	// ErrNotCaughtUp is returned by [Core.Reconfigure] when the learner to be promoted has not caught up (R17).
	ErrNotCaughtUp = errors.New("the learner has not caught up")
	// ErrStillVoter is returned by [Core.Reconfigure] when a node is added with a new data directory while it is still
	// a voter with its old directory. Demote the member first (R26.10).
	ErrStillVoter = errors.New("the member's previous incarnation is still a voter: demote the member first")
	// ErrTooManyMembers is returned by [Core.Reconfigure] when the configuration already has [MaxMembers] members.
	ErrTooManyMembers = errors.New("too many members")
	// ErrSelf is returned by [Core.Reconfigure] when the change would demote or remove the leader itself. Transfer
	// leadership first.
	ErrSelf = errors.New("the leader cannot be demoted or removed: transfer leadership first")
)

// MaxMembers is the largest number of members in a configuration, learners included.
const MaxMembers = 64

// maxJoining limits the size of the maps that track joining nodes. See [setBounded].
const maxJoining = 64

// Membership configures automatic membership changes. With it, the leader adds nodes that ask to join, promotes
// learners that have caught up, and demotes voters that have become unreachable (R16, R17, R26.9). Without it, the
// members change only on request.
type Membership struct {
	// DemoteAfter is how long a voter must be unreachable before it is demoted to a learner. If it is 0, unreachable
	// voters are never demoted. It does not apply to voters for which [Hook.Outdated] is true, which can be demoted
	// immediately.
	DemoteAfter time.Duration
	// MaxVoters limits automatic promotion: a learner is promoted only while there are fewer voters than this. The
	// limit does not apply to learners whose [Admission] has the state [AdmissionMember]. With a limit of 0, only those
	// learners are promoted.
	MaxVoters int
}

// ChangeKind is the type of a [Change]. Zero is invalid.
type ChangeKind uint8

// The kinds of membership changes. Each adds or removes at most one voter.
const (
	// ChangeAdd adds [Change.Member] as a learner. If a learner with the same id but a different data directory exists,
	// it is replaced.
	ChangeAdd     ChangeKind = iota + 1
	ChangePromote            // makes a learner a voter
	ChangeDemote             // makes a voter a learner, which may later be promoted automatically
	ChangeRemove             // removes a member or withdraws an invitation; the node cannot join until invited again
	ChangeInvite             // allows a node to join, even if it was removed earlier; see [AdmissionInvited]
	ChangeLeave              // makes a member a learner that is not promoted automatically (R16)
	ChangeMove               // updates a member's address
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

// Change describes a single membership change, for [Core.Reconfigure].
type Change struct {
	Kind ChangeKind
	// Member identifies the affected node. [Member.ID] is always required, and [Member.Voter] is ignored.
	//
	// [Member.Addr] is required for [ChangeAdd] and [ChangeMove].
	//
	// [Member.Inc] is required for [ChangeAdd]. [ChangeInvite] ignores it. For the other changes to an existing member,
	// it is an optional safeguard: if it is set, the change fails unless the member still has that data directory.
	Member Member
	// Info is application data to store with an invitation ([ChangeInvite]), such as the invited node's public key. If
	// it is empty, the stored value is kept.
	Info string
}

// peerContact records when this node last accepted a message from a member, and which data directory ([Inc]) the member
// was using.
type peerContact struct {
	inc Inc
	at  Instant
}

// membershipState is the in-memory state for membership changes. It is lost in a restart.
type membershipState struct {
	heard      map[NodeID]peerContact   // when this node last accepted a message from each member
	pingSent   Instant                  // when this node last pinged the members that it had not heard from
	configured map[NodeID]bool          // the ids that may join because they are in [Options.Peers]
	announced  map[NodeID]announcedAddr // the addresses that nodes have sent in their join requests
	leaving    bool                     // [Core.Leave] was called, with no refusal or promotion since
	paused     bool                     // automatic changes are paused; see [Core.SetPaused]
	// State of a node that is asking to join: when it last sent requests, the member addresses that it has learned from
	// the responses, and the token that it must echo to each node (see [joinRequest]).
	joinSent     Instant
	learnedAddrs map[NodeID]string
	tokens       map[NodeID]uint64
	// The remaining fields are used only on the leader.
	joinRequests map[NodeID]joinRequest
	caughtUp     map[NodeID]Instant        // the time since which each learner has been caught up
	removals     map[NodeID]pendingRemoval // requests to demote or remove a voter that await confirmation
	// since is the configuration version of this leader's latest membership change, or the first version of its term if
	// it has made none. Later versions differ only in [Configuration.Register], so a node that has at least this
	// version knows the current members.
	since ConfigVersion
}

func (m *membershipState) init(c *Core) {
	m.configured = map[NodeID]bool{}
	for _, p := range c.opt.Peers {
		m.configured[p.ID] = len(c.opt.PeerInfo) == 0
	}
	if !c.hasConfig() {
		m.learnedAddrs = maps.Clone(c.opt.LastAddrs)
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

// recordMembers updates the in-memory state after the current configuration has replaced old.
func (c *Core) recordMembers(now Instant, old Configuration) {
	c.alarmIfReplaced(old)
	// If this node has been promoted to a voter, its earlier request to leave no longer applies.
	if c.isVoter() && !old.IsVoter(c.hs.ID) {
		c.mem.leaving = false
	}
	// If the configuration has a new address or data directory for a member, it supersedes the address from that
	// member's join request.
	for _, m := range c.hs.Cfg.Members {
		if o, _ := old.Member(m.ID); o.Inc != m.Inc || o.Addr != m.Addr {
			delete(c.mem.announced, m.ID)
		}
	}
	c.stale.pruneExits(c.hs.Cfg)
	if c.opt.Membership == nil {
		return
	}
	for id, h := range c.mem.heard {
		if m, ok := c.hs.Cfg.Member(id); !ok || m.Inc != h.inc {
			delete(c.mem.heard, id)
		}
	}
	// Treat a new member as if it had just been heard from. This node was not tracking it before, and would otherwise
	// immediately report it as unreachable.
	for _, m := range c.hs.Cfg.Members {
		if _, ok := c.mem.heard[m.ID]; !ok && m.ID != c.hs.ID {
			c.mem.heard[m.ID] = peerContact{m.Inc, now}
		}
	}
}

// reachableMembers returns the members that this node has heard from within [Membership.DemoteAfter]. A follower sends
// this list to the leader, which does not demote a voter that another voter can still reach (R16).
//
// The second result is false if this node does not track reachability. The leader then assumes that this node can reach
// every member.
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

// isSilentLocally reports whether this node has received no message from a member for [Membership.DemoteAfter].
func (c *Core) isSilentLocally(now Instant, id NodeID) bool {
	k := c.opt.Membership
	return k != nil && k.DemoteAfter > 0 && now.SinceMin(c.mem.heard[id].at) >= k.DemoteAfter
}

// Reconfigure makes a membership change on the leader, and emits [EventReconfigured]. It returns before the new
// configuration is durable. The other nodes receive the configuration only once it is durable on the leader. The leader
// cannot demote or remove itself.
//
// Each change adds or removes at most one voter, so every majority of the old voters overlaps every majority of the new
// voters. After two changes that is no longer guaranteed, so Reconfigure returns [ErrReconfiguring] until a majority
// has confirmed, in this leader's term, that it has stored the previous change and all data that may be committed (see
// [Core.Settled], R14).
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
	// Refuse the change unless a majority of the new voters is responding. The new configuration takes effect without
	// being committed, so the cluster would otherwise stop, and could not even undo the change.
	if !c.tracker.quorumActive(now, next) {
		return ErrUnsafe
	}
	c.installConfig(now, next, ch)
	c.runCommands(now)
	return nil
}

// Settled returns nil if this node is the leader and its configuration is settled: a majority of the voters has
// confirmed in this term that it has stored both the configuration and all committed data. Otherwise the error says
// what is missing. Settled also returns an error during a leadership transfer.
//
// A settled configuration survives a change of leader, and allows the next call to [Core.Reconfigure].
func (c *Core) Settled(now Instant) error { return c.prioritizeMemberChange(now, c.checkSettled()) }

// checkSettled returns nil if this leader's configuration is settled, which is the precondition for replacing it. A
// configuration is settled once a majority of its voters has reported storing it, and a majority has acknowledged all
// committed data, both in this leader's term (R14).
func (c *Core) checkSettled() error {
	if !c.isActiveLeader() {
		return ErrNotLeader
	}
	// Do not change the configuration during a leadership transfer, because the target needs the latest configuration
	// to win its election.
	if c.transfer != nil {
		return fmt.Errorf("%w: a leadership transfer is in progress", ErrReconfiguring)
	}
	invariant(c.hs.Cfg.Version.CTerm == c.hs.Term, "R6: leader of term %d has configuration %+v", c.hs.Term,
		c.hs.Cfg.Version)
	if c.durableCfg.Version != c.hs.Cfg.Version {
		return fmt.Errorf("%w: the leader has not stored the current configuration yet", ErrReconfiguring)
	}
	// A majority must have reported in this term that it has stored the current configuration. Those voters refuse any
	// candidate with an older configuration (R5), so no such candidate can win any more.
	//
	// Without this wait, the voters could grow from {A, B, C} to {A, B, C, D, E} before B and C had heard of either
	// change. {B, C} and {A, D, E} could then each elect a leader.
	stored := func(id NodeID) bool { return id == c.hs.ID || c.tracker.ack(id).cfgKey == c.hs.Cfg.Version }
	if !c.hs.Cfg.HasQuorum(stored) {
		return fmt.Errorf("%w: only %d of %d voters have stored the current configuration",
			ErrReconfiguring, c.hs.Cfg.CountVoters(stored), len(c.hs.Cfg.Voters()))
	}
	// A majority of the current voters must also have all committed data. Data that was committed under an earlier
	// configuration may be stored on only a minority of them. After one more change, a majority without that data could
	// elect a leader, and the data would be lost.
	if !c.hook.MayReconfigure() {
		return fmt.Errorf("%w: a majority has not yet acknowledged all committed data", ErrReconfiguring)
	}
	return nil
}

// nextMembers returns the members that would result from a change, or an error if the change is not allowed.
func (c *Core) nextMembers(now Instant, ch Change) ([]Member, error) {
	ms := slices.Clone(c.hs.Cfg.Members)
	i := slices.IndexFunc(ms, func(m Member) bool { return m.ID == ch.Member.ID })
	// The leader counts itself towards every majority, so it must remain a voter. The only change that it can make to
	// itself is a new address (R14).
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
	// Removing a node that is not a member changes only its [Admission], the record of whether it may join. This
	// withdraws an unused invitation, or erases the [Admission.Info] of a node that was removed earlier.
	admission, _ := c.hs.Cfg.Admission(ch.Member.ID)
	if ch.Kind == ChangeRemove && i < 0 && admission.State != 0 {
		if admission.State == AdmissionRemoved && admission.Info == "" {
			return nil, ErrNoChange
		}
		return ms, nil
	}

	// The remaining kinds of change require an existing member. If the change names a data directory ([Member.Inc]), it
	// must match, so that a request meant for a node's old directory does not affect its replacement.
	if i < 0 || (ch.Member.Inc != (Inc{}) && ms[i].Inc != ch.Member.Inc) {
		return nil, fmt.Errorf("%w: %s", ErrNotMember, ch.Member.ID)
	}
	switch ch.Kind {
	case ChangePromote:
		if ms[i].Voter {
			return nil, ErrNoChange
		}
		// A new voter can increase the size of the majority. If it is too far behind to acknowledge new data, commits
		// could stall (R17).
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

// addLearner adds m to the members ms as a learner. i is the index of the existing member with the same id, or negative
// if there is none.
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
	// A node with a new data directory may replace the member with the same id only if that member is a learner.
	// Replacing a voter takes separate changes, starting with its demotion (R26.10).
	if ms[i].Voter {
		return nil, ErrStillVoter
	}
	ms[i] = m
	return ms, nil
}

// installConfig makes next the leader's configuration, and schedules its write. As in Raft, a configuration does not
// have to be committed before it takes effect.
//
// The core uses the new configuration immediately, for example to check its quorum. Sending it to the followers, and
// using it to count commits, must wait until it is durable on this node (R10).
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
		// Discard the acknowledgements of the member that was removed or replaced, so that a node with the same id and
		// an empty data directory does not inherit them.
		c.tracker.forget(id)
	}
	// The change completes any join request from the affected node, unless it is a demotion. A demotion is only the
	// first step in replacing a voter that has lost its disk, so the request is still needed. See
	// [Core.processNextJoin].
	if ch.Kind != ChangeDemote {
		delete(c.mem.joinRequests, id)
	}
	delete(c.mem.caughtUp, id)
	// Pending requests to demote or remove a voter were checked against the old set of voters, so they must start over.
	c.mem.removals = nil
	c.recordMembers(now, old)
	c.emitEvent(Event{Kind: EventReconfigured, Peer: id, Cfg: next.Version, Detail: ch.Kind.String()})
	c.emitEvent(Event{Kind: EventConfig, Cfg: next.Version})
	c.notifyHook(now)
}

// voterDifference counts the voters that are in only one of the two configurations. Members with the same id but
// different data directories count as different voters.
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

// setBounded sets m[id] to v and returns the map, which it allocates if necessary. Nodes that are not members can cause
// entries to be added, so the size is limited: a map with [maxJoining] entries is replaced by an empty one. That only
// causes a delay, because nodes repeat their requests.
func setBounded[V any](m map[NodeID]V, id NodeID, v V) map[NodeID]V {
	if m == nil || len(m) >= maxJoining {
		m = map[NodeID]V{}
	}
	m[id] = v
	return m
}
