package core

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
)

// dropErrorf returns an error that wraps [ErrDropped] and gives the reason for dropping a message.
func dropErrorf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDropped, fmt.Sprintf(format, args...))
}

// Step processes a message from another node. An error only explains why the message was dropped; the core remains
// usable.
func (c *Core) Step(now Instant, m Message) error {
	err := c.step(now, m)
	c.runCommands(now)
	return err
}

// step validates a message and dispatches it to its handler. It checks the addressing first, then the sender, and
// finally the term. Message types to which the later checks do not apply are dispatched before those checks.
func (c *Core) step(now Instant, m Message) error {
	if c.hs.Stale {
		return dropErrorf("this directory is a stale copy")
	}
	if m.Type == 0 || m.Type >= msgEnd {
		return dropErrorf("unknown type %d", m.Type)
	}
	if m.To != c.hs.ID || m.From == c.hs.ID || m.From == "" {
		return dropErrorf("addressed to %q from %q", m.To, m.From)
	}
	if err := c.checkConfigSender(m); err != nil {
		return err
	}
	// A message that carries a cluster id proves that a cluster already exists, so this node must not form another
	// (R26.3). [MsgExitNotice] is excluded, because its header is not authenticated.
	if m.Type != MsgExitNotice {
		c.boot.recordCluster(c, m.Header)
	}

	// These messages are accepted even if the sender is not a member. Bootstrap and join messages involve nodes that
	// are not members yet. [MsgExitNotice] and [MsgStale] carry their own evidence, so it does not matter who delivers
	// them (R3.1).
	switch m.Type {
	case MsgBootProbe, MsgBootInfo, MsgBootPropose, MsgBootPromise:
		return c.boot.step(c, now, m)
	case MsgJoin:
		return c.stepJoin(now, m)
	case MsgJoinResp:
		return c.stepJoinResp(now, m)
	case MsgExitNotice:
		if m.ExitNotice == nil {
			return dropErrorf("exit notice is missing or not verified")
		}
		return c.onExitNotice(now, *m.ExitNotice, true)
	case MsgStale:
		return c.stepStale(now, m)
	default:
	}

	// If the sender is not a member, respond with [MsgTerm] so that it learns the current configuration. Never respond
	// to a [MsgTerm] this way, or two nodes could keep exchanging them forever.
	response := m.Type != MsgTerm
	if err := c.checkSender(now, m.Header, m.Cfg, response); err != nil {
		return err
	}
	if m.ExitNotice != nil {
		// A vote request may carry a notice that the leader's process has exited. Process the notice first, because it
		// allows this node to vote immediately. The error is ignored, since an outdated notice does not invalidate the
		// request.
		_ = c.onExitNotice(now, *m.ExitNotice, false)
	}

	// These messages are handled before the term check, so a higher term in them is not adopted automatically.
	// Otherwise a node that keeps campaigning but cannot win would depose a healthy leader (R2, R4).
	switch m.Type {
	case MsgPreVote:
		return c.stepPreVote(now, m)
	case MsgVote:
		return c.stepVote(now, m)
	case MsgPing:
		return c.stepPing(m)
	case MsgPong:
		c.stepPong(now, m)
		return nil
	default:
	}

	// All other messages follow Raft's rule: adopt a higher term, and reject a message from a lower term (R2).
	if m.Term > c.hs.Term {
		c.setTerm(now, m.Term, "higher term from "+string(m.From))
	}
	// Accept a granted pre-vote even if it comes from a lower term. Granting a pre-vote does not raise the voter's
	// term, so a voter in term 4 responds with term 4 to a pre-candidate in term 5. If that response were dropped, the
	// two nodes might never elect a leader. [Core.stepPreVoteResp] discards outdated responses instead (R4).
	granted := m.Type == MsgPreVoteResp && m.OK
	if m.Term < c.hs.Term && !granted {
		switch m.Type {
		case MsgHB, MsgTimeoutNow, MsgLeave, MsgRegister:
			c.sendTerm(m.From)
		default:
			// The message is a response, so it needs no reply. Its sender will learn the current term when it next
			// sends a request.
		}
		return dropErrorf("%v is from term %d, but the current term is %d", m.Type, m.Term, c.hs.Term)
	}
	switch m.Type {
	case MsgPreVoteResp:
		c.stepPreVoteResp(now, m)
	case MsgVoteResp:
		c.stepVoteResp(now, m)
	case MsgHB:
		return c.stepHeartbeat(now, m)
	case MsgHBAck:
		// The acknowledgement reports the sender's durable configuration. If the sender reported a newer one before it
		// restarted, it has lost state, and its messages must be ignored (R3.3).
		s := c.stale.markFromHeader(m.Header)
		s.Cfg = m.CfgVersion
		if err := c.checkRun(s); err != nil {
			return err
		}
		c.stepHeartbeatAck(now, m)
	case MsgTimeoutNow:
		return c.stepTimeoutNow(now, m)
	case MsgLeave:
		return c.stepLeave(now, m)
	case MsgLeaveResp:
		return c.stepLeaveResp(m)
	case MsgRegister:
		return c.stepRegister(m)
	case MsgRegisterResp:
		c.stepRegisterResp(m)
	default: // [MsgTerm] carries only a term and a configuration, which were both handled above
	}
	return nil
}

// sendTerm sends this node's term and configuration to a node whose own are outdated. Without this response, that node
// would keep leading or campaigning based on its outdated state (R2).
func (c *Core) sendTerm(to NodeID) {
	cfg := c.durableCfg
	m := Message{Type: MsgTerm}
	if cfg.Version.Ver > 0 {
		m.Cfg = &cfg
	}
	c.sendWhenDurable(to, m, false)
}

// checkSender returns an error if a message with the header h must be ignored because of who sent it. The sender must:
//
//   - belong to this cluster,
//   - be a member, with the incarnation (data directory) that the configuration lists for it (R3.1),
//   - not be a process that is known to have exited (R23), and
//   - not have lost state that it reported earlier (R3.3).
//
// cfg is the configuration in the message, or nil. If it is newer than this node's, it is adopted first.
//
// If response is set and the sender is not a member, this node responds with its own configuration. That tells the
// sender that it was removed or replaced.
func (c *Core) checkSender(now Instant, h Header, cfg *Configuration, response bool) error {
	if !c.hasConfig() {
		if err := c.enterCluster(now, h, cfg); err != nil {
			return err
		}
	}
	if h.ClusterID != c.hs.ClusterID {
		c.alarm("message from %s belongs to cluster %v, but this node is in cluster %v",
			h.From, h.ClusterID, c.hs.ClusterID)
		return dropErrorf("sender belongs to cluster %v", h.ClusterID)
	}
	// Adopt a newer configuration before checking whether the sender is a member. All the members that this node knows
	// may have been replaced while it was offline, and it would otherwise ignore the current members forever (R3.1,
	// R15).
	if cfg != nil && cfg.Version.Compare(c.hs.Cfg.Version) > 0 {
		c.adoptConfig(now, *cfg)
	}
	// The incarnation must match as well as the id. A node with a different incarnation has a different data directory
	// and does not remember the member's votes, so it could vote twice in one term.
	m, ok := c.hs.Cfg.Member(h.From)
	if !ok || m.Inc != h.Inc {
		if response {
			c.sendTerm(h.From)
		}
		return dropErrorf("%s (incarnation %v) is not a member", h.From, h.Inc)
	}
	if c.isFromExitedRun(now, h) {
		return dropErrorf("the sending process on %s (boot %d) has exited", h.From, h.Boot)
	}
	if err := c.checkRun(c.stale.markFromHeader(h)); err != nil {
		return err
	}

	// The sender has passed all checks, so record the contact.
	c.reach.recordContact(now, h.From, h.Inc)
	if c.mem.announced[h.From].inc != h.Inc {
		// The member is evidently still running with its original data directory. Forget any join request from a
		// different directory under the same id, so that [Core.LostVoters] does not report the member.
		delete(c.mem.announced, h.From)
	}
	c.startupCheck.beginColdStart(now, c.timing)
	return nil
}

// enterCluster adopts cfg as this node's first configuration, or returns an error if that is not allowed. It is allowed
// in two cases:
//
//   - A leader has added this node to cfg as a learner.
//   - This node is an initial member, and promised to join this exact cluster during the [bootstrap].
//
// In any other case, a node that cfg lists as a voter must have lost its earlier state, and could vote twice in one
// term (R26.5).
func (c *Core) enterCluster(now Instant, h Header, cfg *Configuration) error {
	if cfg == nil || cfg.Version.Ver == 0 {
		return dropErrorf("no configuration yet")
	}
	if c.isInvitedBy(h, *cfg) {
		c.hs.ClusterID = h.ClusterID
		c.adoptInitialConfig(now, *cfg)
		c.emitEvent(Event{Kind: EventJoined, Cfg: cfg.Version})
		return nil
	}
	if h.ClusterID == (ClusterID{}) || h.ClusterID != c.hs.Promise {
		return c.boot.dropUnpromised(c, h, *cfg)
	}
	if m, ok := cfg.Member(c.hs.ID); !ok || m.Inc != c.hs.Inc {
		return dropErrorf("configuration does not include this node")
	}
	// This node has heard from a different cluster, so it must not help to start a second one, even though it promised
	// to do so earlier (R26.3).
	if c.boot.sawOtherCluster(c) {
		return c.boot.refuseMessage(c)
	}
	c.hs.ClusterID = h.ClusterID
	c.adoptInitialConfig(now, *cfg)
	c.emitEvent(Event{Kind: EventBootstrapped, Cfg: cfg.Version})
	return nil
}

// isInvitedBy reports whether a leader has added this node, with its current data directory, to cfg as a learner. A
// node can safely adopt such a configuration as its first, because a learner does not count towards any majority
// (R26.9).
func (c *Core) isInvitedBy(h Header, cfg Configuration) bool {
	m, ok := cfg.Member(c.hs.ID)
	asLearner := m.Inc == c.hs.Inc && !m.Voter
	byLeader := cfg.Version.CTerm > 0 && h.ClusterID != (ClusterID{})
	return ok && asLearner && byLeader && c.opt.Membership != nil
}

// adoptInitialConfig adopts this node's first configuration, and starts asking the members whether they remember a
// later state of this node (see [startupCheck]). The data directory may only appear to be new. It could be a backup
// from just before the node first entered the cluster, and lack the votes cast since then (R26.5).
func (c *Core) adoptInitialConfig(now Instant, cfg Configuration) {
	c.adoptConfig(now, cfg)
	c.beginStartupCheck(now)
}

// adoptConfig replaces this node's configuration with cfg, which must have a greater version. It does not matter which
// node sent cfg, because only leaders create new versions, and two different configurations never have the same version
// (R15, I11).
//
// Adopting a configuration also ends a candidacy (R6), and the proof shows that this alone prevents a second leader.
// Closing the vote, here and when a node accepts a leader (R2), is a second safeguard.
func (c *Core) adoptConfig(now Instant, cfg Configuration) {
	if c.isActiveLeader() && cfg.Version.CTerm == c.hs.Term {
		c.alarm("I11: received configuration %+v from this leader's term, but this leader did not create it",
			cfg.Version)
		return
	}
	invariant(cfg.Version.Compare(c.hs.Cfg.Version) > 0, "I11: configuration would fall from %+v to %+v",
		c.hs.Cfg.Version, cfg.Version)
	old := c.hs.Cfg
	c.hs.Cfg = NewConfig(cfg.Version, cfg.Members, cfg.Admissions...)
	c.hs.Cfg.Register = cfg.Register
	c.dirty = true
	c.recordMembers(now, old)
	// If the configuration was installed by the leader of a later term, advance to that term.
	if cfg.Version.CTerm > c.hs.Term {
		c.setTerm(now, cfg.Version.CTerm, "configuration of a higher term")
	}
	// A configuration from the current term proves that the term already has a leader, so give up any unused vote. That
	// leader may have changed the voters since its election. A second candidate could otherwise win the same term with
	// a majority that does not overlap the first leader's (R15).
	termHasLeader := cfg.Version.CTerm > 0 && cfg.Version.CTerm == c.hs.Term
	if termHasLeader && c.hs.Vote.Kind == VoteNone {
		c.setVote(Vote{Kind: VoteClosed})
	}
	switch c.role {
	case RolePreCandidate, RoleCandidate, RoleLeader:
		// This node's votes were counted against the old set of voters, and may not be a majority of the new set (R6).
		c.stepDown(now, "another configuration was adopted", 0)
	case RoleFollower, RoleLearner:
		c.role = c.idleRole()
	}
	kind := EventConfig
	sameMembers := slices.Equal(old.Members, cfg.Members) && slices.Equal(old.Admissions, cfg.Admissions)
	if sameMembers && !bytes.Equal(old.Register, cfg.Register) {
		kind = EventRegister
	}
	c.emitEvent(Event{Kind: kind, Cfg: cfg.Version})
	c.notifyHook(now)
}

// Admit checks the header of one of the application's own messages. If it returns false, the application must ignore
// the message. The application and the core share one term, so Admit applies the same checks of sender and term as
// [Core.Step], and adopts a higher term (R2, R3.1).
//
// Set fromLeader for messages that only a leader sends. The node then accepts the sender as the leader of the term,
// which uses up its vote (see [Core.acceptLeader]). The vote becomes durable before anything that the application
// writes after this call.
func (c *Core) Admit(now Instant, h Header, fromLeader bool) bool {
	ok := c.admit(now, h, fromLeader)
	c.runCommands(now)
	return ok
}

func (c *Core) admit(now Instant, h Header, fromLeader bool) bool {
	if h.To != c.hs.ID || h.From == c.hs.ID || h.From == "" {
		return false
	}
	if !c.hasConfig() || c.hs.Stale {
		return false
	}
	if c.checkSender(now, h, nil, true) != nil {
		return false
	}
	if h.Term > c.hs.Term {
		c.setTerm(now, h.Term, "higher term from "+string(h.From))
	}
	if h.Term < c.hs.Term {
		if fromLeader {
			c.sendTerm(h.From)
		}
		return false
	}
	if fromLeader {
		return c.acceptLeader(now, h.From)
	}
	return true
}

// acceptLeader records id as the leader of the current term. It returns false if this node must not follow that leader.
func (c *Core) acceptLeader(now Instant, id NodeID) bool {
	// The configuration lists a different data directory under this node's id. If this node followed the leader, it
	// would look healthy although its acknowledgements are ignored (R3.10).
	if c.isReplacedIn(c.hs.Cfg) {
		return false
	}
	if c.role == RoleLeader {
		c.alarm("I1: %s claims to lead term %d, which this node leads", id, c.hs.Term)
		return false
	}
	if c.leader != "" && c.leader != id {
		c.alarm("I1: %s claims to lead term %d, led by %s", id, c.hs.Term, c.leader)
		return false
	}
	changed := c.leader != id
	c.leader = id
	// Record a vote for the leader, even if this node took no part in the election. Raft does not need this, but here
	// the leader may change the voters during its term. A second candidate could then win the same term with a majority
	// of nodes that have not voted yet (R2).
	if c.hs.Vote.Kind == VoteNone {
		c.setVote(Vote{Kind: VoteFor, ID: id})
	}
	if c.isCampaigning() {
		c.clearRole()
		c.role = c.idleRole()
		changed = true
	}
	if changed {
		c.emitEvent(Event{Kind: EventLeader, Peer: id})
		c.notifyHook(now)
	}
	return true
}

// stepHeartbeat handles a heartbeat from the leader of the current term. It renews the period in which this node
// refuses votes, restarts the election timer, and acknowledges the heartbeat.
func (c *Core) stepHeartbeat(now Instant, m Message) error {
	if !c.acceptLeader(now, m.From) {
		return dropErrorf("this node does not follow %s in term %d", m.From, m.Term)
	}
	c.contact.recordHeartbeat(now, m.Header)
	c.resetHeartbeatTimer(now)
	c.hook.LeaderHeartbeat(now, m.From, m.Term, m.Attachment)
	c.heartbeat = receivedHeartbeat{term: m.Term, seq: m.Seq}
	c.ackHeartbeat(now)
	return nil
}

// receivedHeartbeat identifies the leader's latest heartbeat while this node still has to acknowledge it. It is zero if
// no acknowledgement is due.
type receivedHeartbeat struct {
	term  Term
	seq   uint64
	acked bool
}

// ackHeartbeat acknowledges the latest heartbeat, provided that the current term and vote are durable. If they are not,
// [Core.Durable] calls it again later. A node that may have been restored from a backup can also withhold the
// acknowledgement; see [startupCheck.withholdsAck].
//
// The acknowledgement does not wait for a new configuration to become durable. Every new leader sends a new
// configuration, so a leader whose followers have slow disks would otherwise lose its quorum. Instead, the
// acknowledgement reports the version that is durable now, and is sent again when the write completes (R15).
//
// Neither a heartbeat nor its acknowledgement waits for an fsync of the application's data from the same term.
// Otherwise a slow disk would look like a dead node (R1).
func (c *Core) ackHeartbeat(now Instant) {
	// Never acknowledge a heartbeat from an earlier term. The leader treats the acknowledgement as proof that this node
	// stored the reported configuration while it was still in the leader's term (R14).
	if c.heartbeat.seq == 0 || c.heartbeat.term != c.hs.Term {
		return
	}
	if c.leader == "" || c.role == RoleLeader {
		return
	}
	if c.voteWriteSeq() > c.durable || c.startupCheck.withholdsAck(c.leader) {
		return
	}
	c.heartbeat.acked = true
	ack := Message{
		Type: MsgHBAck, Seq: c.heartbeat.seq, CfgVersion: c.durableCfg.Version, Fitness: c.reportedFitness(),
		// Tell the leader the longest lease that this node's timing settings allow, since they may be shorter than the
		// leader's own (R21).
		Attachment: binary.BigEndian.AppendUint64(nil, uint64(c.timing.LeaseDuration())),
	}
	ack.Reachable, ack.OK = c.reach.reachable(now, c.opt.Membership.orZero().DemoteAfter)
	c.send(c.leader, ack)
	// Forget the heartbeat, unless a newer configuration is still being written. In that case the heartbeat will be
	// acknowledged again to report the new version.
	if c.durableCfg.Version == c.hs.Cfg.Version {
		c.heartbeat = receivedHeartbeat{}
	}
}

// stepTimeoutNow starts an election immediately, because the leader is transferring leadership to this node. It skips
// the pre-vote, which the voters would refuse because they have recently heard from that leader (R22).
func (c *Core) stepTimeoutNow(now Instant, m Message) error {
	if m.From != c.leader || c.role != RoleFollower || !c.isVoter() {
		return dropErrorf("TimeoutNow from %s, but the leader is %q", m.From, c.leader)
	}
	if !c.mayCampaign() {
		return dropErrorf("TimeoutNow from %s, but this node cannot lead", m.From)
	}
	c.emitEvent(Event{Kind: EventTransfer, Peer: m.From})
	c.campaign(now, c.hs.Term)
	return nil
}
