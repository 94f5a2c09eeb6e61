package core

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
)

// dropErrorf returns an ErrDropped with the reason.
func dropErrorf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDropped, fmt.Sprintf(format, args...))
}

// Step handles one message. An error means that the message did not count. It is no reason to stop.
func (c *Core) Step(now Instant, m Message) error {
	err := c.step(now, m)
	c.runCommands(now)
	return err
}

// step checks a message in three stages: its address, its sender, and its term. Some types of messages leave early,
// because the later checks do not apply to them.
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
	// Any message of a cluster shows that this node must not bootstrap another one (R26.3). An exit notice is the
	// exception, because its header is not authenticated.
	if m.Type != MsgExitNotice {
		c.boot.recordCluster(c, m.Header)
	}

	// These messages count although the sender may be no member. It is about to become one, or the message has signed
	// evidence that is true whoever delivers it (R3.1).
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

	// A sender that is not a member gets a MsgTerm. A MsgTerm itself gets no answer, or two nodes could exchange them
	// for ever.
	response := m.Type != MsgTerm
	if err := c.checkSender(now, m.Header, m.Cfg, response); err != nil {
		return err
	}
	if m.ExitNotice != nil {
		// The notice may end this node's stickiness, so it is handled before the vote request that carries it. An
		// outdated notice does not make the request invalid.
		_ = c.onExitNotice(now, *m.ExitNotice, false)
	}

	// These messages do not raise the term by themselves. Otherwise a node that campaigns in vain could depose a
	// working leader (R2, R4).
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

	// All other messages follow Raft's rule for terms: a higher term is adopted, and a lower one is rejected (R2).
	if m.Term > c.hs.Term {
		c.setTerm(now, m.Term, "higher term from "+string(m.From))
	}
	// A granted pre-vote is the exception. A pre-vote raises no term, so a voter may grant one while its term is lower
	// than the candidate's. If that answer were dropped, two connected voters of three could stay without a leader for
	// ever. NextTerm and the round number identify the request instead (R4).
	granted := m.Type == MsgPreVoteResp && m.OK
	if m.Term < c.hs.Term && !granted {
		switch m.Type {
		case MsgHB, MsgTimeoutNow, MsgLeave, MsgRegister:
			c.sendTerm(m.From)
		default:
			// The message is itself an answer. Its sender learns the newer term with its next request.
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
		// The answer shows which configuration is durable on the sender. If an earlier run had a newer one, the sender
		// runs on a stale copy (R3.3).
		s := c.markFromHeader(m.Header)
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
	default: // MsgTerm has only a header and a configuration, which are handled above
	}
	return nil
}

// sendTerm sends this node's term and configuration to a node that is behind. If that node got no answer, it would go
// on leading or campaigning with its outdated state (R2).
func (c *Core) sendTerm(to NodeID) {
	cfg := c.durableCfg
	m := Message{Type: MsgTerm}
	if cfg.Version.Ver > 0 {
		m.Cfg = &cfg
	}
	c.sendWhenDurable(to, m, false)
}

// checkSender returns an error unless the sender is a member of this cluster, with the incarnation that the
// configuration has for it (R3.1), and in a run that counts (R3.3). cfg is the configuration in the message, or nil.
// With answer, a sender that is not a member receives this node's configuration, and so learns that it was removed or
// replaced.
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
	// A newer configuration is adopted before the sender is judged. This node may have been away while all members that
	// it knows were replaced, and would then ignore the current ones for ever (R3.1, R15).
	if cfg != nil && cfg.Version.Compare(c.hs.Cfg.Version) > 0 {
		c.adoptConfig(now, *cfg)
	}
	// A node with another incarnation has lost its disk, and with it the memory of its votes. It must not use the
	// rights of the old incarnation.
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
	if err := c.checkRun(c.markFromHeader(h)); err != nil {
		return err
	}

	// The message counts.
	if c.opt.Membership != nil {
		c.mem.heard[h.From] = peerContact{h.Inc, now}
	}
	if c.mem.announced[h.From].inc != h.Inc {
		// Another incarnation may have asked to join under this id. The member's own directory is evidently not lost,
		// so LostVoters must not report it.
		delete(c.mem.announced, h.From)
	}
	c.beginColdStart(now)
	return nil
}

// enterCluster adopts the configuration in a message as this node's first one, or returns why it must not. There are
// two ways into a cluster: a leader has added the node as a learner, or the node has promised this very cluster during
// the bootstrap. So a node never begins as a voter without its own promise (R26.5).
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
	// This node has met an existing cluster since its promise. It must not help to start a second one (R26.3).
	if c.boot.sawOtherCluster(c) {
		return c.boot.refuseMessage(c)
	}
	c.hs.ClusterID = h.ClusterID
	c.adoptInitialConfig(now, *cfg)
	c.emitEvent(Event{Kind: EventBootstrapped, Cfg: cfg.Version})
	return nil
}

// isInvitedBy reports whether a leader has added this node to cfg as a learner, with its current incarnation. That is
// safe to accept without a promise, because a learner counts in no majority (R26.9).
func (c *Core) isInvitedBy(h Header, cfg Configuration) bool {
	m, ok := cfg.Member(c.hs.ID)
	asLearner := m.Inc == c.hs.Inc && !m.Voter
	byLeader := cfg.Version.CTerm > 0 && h.ClusterID != (ClusterID{})
	return ok && asLearner && byLeader && c.opt.Membership != nil
}

// adoptInitialConfig adopts the first configuration of a node. The directory may be a copy from just before the node
// entered the cluster. So the node asks the members what they remember of it, as on startup (R26.5).
func (c *Core) adoptInitialConfig(now Instant, cfg Configuration) {
	c.adoptConfig(now, cfg)
	c.beginStartupCheck(now)
}

// adoptConfig adopts a configuration with a greater version, from whichever node it comes. That is safe because only a
// leader makes configurations, and a version identifies its configuration (R15, I11).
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
	// The configuration proves that term CTerm has had a leader, so this node moves to that term.
	if cfg.Version.CTerm > c.hs.Term {
		c.setTerm(now, cfg.Version.CTerm, "configuration of a higher term")
	}
	// This node must not vote in a term that has a leader already. That leader may have changed the voters since its
	// election, so a second candidate could find a majority that shares no voter with the first one (R15).
	termHasLeader := cfg.Version.CTerm > 0 && cfg.Version.CTerm == c.hs.Term
	if termHasLeader && c.hs.Vote.Kind == VoteNone {
		c.setVote(Vote{Kind: VoteClosed})
	}
	switch c.role {
	case RolePreCandidate, RoleCandidate, RoleLeader:
		// The votes so far were counted among the old voters. They need not be a majority of the new ones (R6).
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

// Admit decides whether a message of the application counts. If it returns false, the application must ignore the
// message. Both layers share one term, so the message passes the same checks of sender and term as a message of the
// election, and may raise the term (R2, R3.1).
//
// With fromLeader the sender claims to lead its term. The first such message of a term uses up this node's vote, see
// acceptLeader. The vote becomes durable before anything that the application writes after this call.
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

// acceptLeader records the leader of the current term. It returns false if this node must not follow that leader.
func (c *Core) acceptLeader(now Instant, id NodeID) bool {
	// The leader's messages are meant for the incarnation that has replaced this one (R3.10).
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
	// To accept a leader uses up the vote, even if this node took no part in the election. Raft does not need this.
	// Here the leader may change the voters, and a second candidate of this term could then find a majority among nodes
	// that never voted (R2).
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

// stepHeartbeat handles a heartbeat of the current term: this node becomes sticky again, restarts its election timeout,
// and answers.
func (c *Core) stepHeartbeat(now Instant, m Message) error {
	if !c.acceptLeader(now, m.From) {
		return dropErrorf("this node does not follow %s in term %d", m.From, m.Term)
	}
	c.recordLeaderContact(now, m.Header)
	c.resetHeartbeatTimer(now)
	c.hook.LeaderHeartbeat(now, m.From, m.Term, m.Attachment)
	c.heartbeat = receivedHeartbeat{term: m.Term, seq: m.Seq}
	c.ackHeartbeat(now)
	return nil
}

// receivedHeartbeat is the latest heartbeat of the leader. It is zero when no answer is due.
type receivedHeartbeat struct {
	term  Term
	seq   uint64
	acked bool
}

// ackHeartbeat answers the latest heartbeat. The answer asserts the term, the vote, and the configuration that is
// durable here.
//
// The answer waits until the term and the vote are durable, but not for a newer configuration. Each takeover makes a
// new configuration, so a leader whose followers have slow disks would otherwise lose its quorum. Durable calls
// acknowledge again when one of the three has become durable (R15).
func (c *Core) ackHeartbeat(now Instant) {
	// A heartbeat is answered only in its own term. The leader takes the answer as proof that this node had the
	// configuration while it was still in the leader's term (R14).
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
		// The leader's lease must not outlast this node's stickiness, also if their timings differ (R21).
		Attachment: binary.BigEndian.AppendUint64(nil, uint64(c.timing.LeaseDuration())),
	}
	ack.Reachable, ack.OK = c.reachableMembers(now)
	c.send(c.leader, ack)
	// While a newer configuration is being written, the heartbeat is kept for a second answer.
	if c.durableCfg.Version == c.hs.Cfg.Version {
		c.heartbeat = receivedHeartbeat{}
	}
}

// stepTimeoutNow campaigns at once, because the leader hands over to this node. It skips the pre-vote, which the voters
// would refuse while they are sticky to that leader (R22).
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
