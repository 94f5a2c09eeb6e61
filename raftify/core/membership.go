package core

import (
	"errors"
	"fmt"
	"maps"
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

func (m *Membership) orZero() Membership {
	if m == nil {
		return Membership{}
	}
	return *m
}

// membershipState is what any node, leader or not, remembers about requests to join and to leave. It is lost in a
// restart.
type membershipState struct {
	configured map[NodeID]bool          // the ids that may join because they are in [Options.Peers]
	announced  map[NodeID]announcedAddr // the addresses that nodes have sent in their join requests
	leaving    bool                     // [Core.Leave] was called, with no refusal or promotion since
	// State of a node that is asking to join: when it last sent requests, the member addresses that it has learned from
	// the responses, and the token that it must echo to each node (see [joinRequest]).
	joinSent     Instant
	learnedAddrs map[NodeID]string
	tokens       map[NodeID]uint64
}

func newMembershipState(opt Options) membershipState {
	m := membershipState{configured: map[NodeID]bool{}, joinSent: opt.Now}
	for _, p := range opt.Peers {
		m.configured[p.ID] = len(opt.PeerInfo) == 0
	}
	if opt.State.Cfg.Version.Ver == 0 {
		m.learnedAddrs = maps.Clone(opt.LastAddrs)
	}
	return m
}

func (m *membershipState) clone() membershipState {
	d := *m
	d.configured = maps.Clone(m.configured)
	d.announced = maps.Clone(m.announced)
	d.learnedAddrs = maps.Clone(m.learnedAddrs)
	d.tokens = maps.Clone(m.tokens)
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
	c.reach.setMembers(now, c.hs.Cfg)
}

// tickMembers performs the periodic membership work: automatic changes on the leader, and join requests and
// reachability probes on any node.
func (c *Core) tickMembers(now Instant) {
	leads := c.isActiveLeader()
	if leads {
		c.autopilot.recordCaughtUp(c.clusterView(now))
	}
	if c.opt.Membership == nil {
		return
	}
	if leads {
		c.runAutopilot(now)
	}
	// Send join requests if this node's address has changed, so that the leader updates it. Also send them if no leader
	// has been in contact for a long time, because this node may have been removed without being told (R26.11).
	needsJoin := c.hasMoved() || c.leaderOverdue(now)
	if needsJoin && now.SinceMin(c.mem.joinSent) >= 2*c.timing.MinElection {
		c.mem.joinSent = now
		c.sendJoins()
	}
	if c.opt.Membership.DemoteAfter <= 0 || !c.hasConfig() {
		return
	}
	for _, id := range c.reach.duePings(now, c.timing.MinElection) {
		c.sendWhenDurable(id, Message{Type: MsgPing}, false)
	}
}

// clusterView collects what this leader knows about the members, for the [autopilot].
func (c *Core) clusterView(now Instant) clusterView {
	v := clusterView{
		Membership: c.opt.Membership.orZero(), now: now, leader: c.hs.ID, cfg: c.hs.Cfg,
		awaitsVoters: c.hook.AwaitsVoters(),
	}
	for _, m := range c.hs.Cfg.Members {
		if m.ID != c.hs.ID {
			v.others = append(v.others, memberView{
				Member:     m,
				ack:        c.tracker.ack(m.ID),
				responding: c.tracker.recentlyAcked(now, m.ID),
				sinceAck:   c.tracker.timeSinceAck(now, m.ID),
				unheard:    c.reach.isSilent(now, m.ID, v.DemoteAfter),
				hasData:    !m.Voter && c.hook.CaughtUp(m.ID),
				outdated:   m.Voter && c.hook.Outdated(m.ID),
			})
		}
	}
	return v
}

// runAutopilot makes the first automatic membership change that is allowed. It makes at most one, because a majority
// must store each configuration before the next is installed (R14). A later tick retries the others.
func (c *Core) runAutopilot(now Instant) {
	c.autopilot.expireJoins(now)
	if c.checkSettled() != nil {
		return
	}
	changes := c.autopilot.proposeChanges(c.clusterView(now))
	if c.hasMoved() {
		changes = append([]Change{{Kind: ChangeMove, Member: Member{ID: c.hs.ID, Addr: c.opt.Addr}}}, changes...)
	}
	for _, ch := range changes {
		if c.Reconfigure(now, ch) == nil {
			return
		}
	}
}

// SetPaused pauses or resumes the automatic membership changes that this node makes as the leader (R16). Elections and
// explicitly requested changes are not affected. Two kinds of automatic change also continue during a pause:
//
//   - changes that the application needs to make progress (see [Hook.AwaitsVoters]), and
//   - address updates, because two members that have both moved could not find each other without them.
func (c *Core) SetPaused(paused bool) { c.autopilot.paused = paused }

// PendingVotes returns the members that this leader may soon promote or demote automatically. These are the responding
// learners that will be promoted once they have caught up (R17), and the next voter to be demoted, if any (R16).
func (c *Core) PendingVotes(now Instant) []NodeID {
	if c.role != RoleLeader || c.opt.Membership == nil {
		return nil
	}
	return c.autopilot.pendingVotes(c.clusterView(now))
}

// Reconfigure makes a membership change on the leader, and emits [EventReconfigured]. It returns before the new
// configuration is durable. The other nodes receive the configuration only once it is durable on the leader. The leader
// cannot demote or remove itself.
//
// Each change adds or removes at most one voter, so every majority of the old voters overlaps every majority of the new
// voters. After two changes that is no longer guaranteed, so Reconfigure returns [ErrReconfiguring] until a majority
// has confirmed, in this leader's term, that it has stored the previous change and all data that may be committed (see
// [Core.Settled], R14).
//
// It also refuses any change during a leadership transfer. It returns [ErrUnsafe] for a change that would leave the
// leader without a majority of voters that respond to its heartbeats, because the cluster could not even undo such a
// change.
func (c *Core) Reconfigure(now Instant, ch Change) error {
	return c.prioritizeMemberChange(now, c.reconfigure(now, ch))
}

func (c *Core) reconfigure(now Instant, ch Change) error {
	if err := c.checkSettled(); err != nil {
		return err
	}
	ms, err := c.hs.Cfg.nextMembers(c.hs.ID, ch)
	if err != nil {
		return err
	}
	if ch.Kind == ChangePromote {
		if err := c.autopilot.checkPromotion(c.clusterView(now), ch.Member.ID); err != nil {
			return err
		}
	}
	admissions, err := c.hs.Cfg.nextAdmissions(ch, c.mem.configured)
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
//
// It must be called when a change is about to be applied, not when the request arrives, because another change may be
// applied in between.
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
	c.dirty = true
	c.nextWrite.installed = true
	id := ch.Member.ID
	if ch.Kind == ChangeAdd || ch.Kind == ChangeRemove {
		// Discard the acknowledgements of the member that was removed or replaced, so that a node with the same id and
		// an empty data directory does not inherit them.
		c.tracker.forget(id)
	}
	c.autopilot.recordChange(ch, next.Version)
	c.recordMembers(now, old)
	c.emitEvent(Event{Kind: EventReconfigured, Peer: id, Cfg: next.Version, Detail: ch.Kind.String()})
	c.emitEvent(Event{Kind: EventConfig, Cfg: next.Version})
	c.notifyHook(now)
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
