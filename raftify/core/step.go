package core

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
)

func dropped(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDropped, fmt.Sprintf(format, args...))
}

// Step handles one message. An error means that the message did not count. It is no reason to stop.
func (c *Core) Step(now Instant, m Message) error {
	err := c.step(now, m)
	c.runCommands(now)
	return err
}

func (c *Core) step(now Instant, m Message) error {
	if c.hs.Stale {
		return dropped("this directory is a stale copy")
	}
	if m.Type == 0 || m.Type >= msgEnd {
		return dropped("unknown type %d", m.Type)
	}
	if m.To != c.hs.ID || m.From == c.hs.ID || m.From == "" {
		return dropped("addressed to %q from %q", m.To, m.From)
	}
	if err := c.checkConfigSender(m); err != nil {
		return err
	}
	if m.Type != MsgExitNotice { // its header is not authenticated
		c.boot.noteCluster(c, m.Header)
	}
	switch m.Type {
	case MsgBootProbe, MsgBootInfo, MsgBootPropose, MsgBootPromise:
		return c.boot.step(c, now, m)
	case MsgJoin:
		return c.stepJoin(now, m)
	case MsgJoinResp:
		return c.stepJoinResp(now, m)
	case MsgExitNotice:
		if m.ExitNotice == nil {
			return dropped("exit notice is missing or not verified")
		}
		return c.onExitNotice(now, *m.ExitNotice, true)
	case MsgStale:
		return c.stepStale(now, m)
	default:
	}
	if err := c.checkSender(now, m.Header, m.Cfg, m.Type != MsgTerm); err != nil {
		return err
	}
	if m.ExitNotice != nil {
		_ = c.onExitNotice(now, *m.ExitNotice, false) // only the rest of the message decides whether it counts
	}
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
	if m.Term > c.hs.Term {
		c.setTerm(now, m.Term, "higher term from "+string(m.From))
	}
	// A pre-vote raises no term. So a voter may grant one while its term is lower than the candidate's. NextTerm and
	// the round number identify the request (R4).
	granted := m.Type == MsgPreVoteResp && m.OK
	if m.Term < c.hs.Term && !granted {
		switch m.Type {
		case MsgHB, MsgTimeoutNow, MsgLeave, MsgRegister:
			c.sendTerm(m.From)
		default: // an answer: its sender gets the newer term with its next request
		}
		return dropped("%v of term %d, this is term %d", m.Type, m.Term, c.hs.Term)
	}
	switch m.Type {
	case MsgPreVoteResp:
		c.stepPreVoteResp(now, m)
	case MsgVoteResp:
		c.stepVoteResp(now, m)
	case MsgHB:
		return c.stepHB(now, m)
	case MsgHBAck:
		s := c.shownBy(m.Header)
		s.Cfg = m.CfgVersion
		if err := c.checkRun(s); err != nil {
			return err
		}
		c.stepHBAck(now, m)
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

// sendTerm answers a message of a lower term with this node's term and configuration (R2).
func (c *Core) sendTerm(to NodeID) {
	cfg := c.durableCfg
	m := Message{Type: MsgTerm}
	if cfg.Version.Ver > 0 {
		m.Cfg = &cfg
	}
	c.sendDurable(to, m, false)
}

// checkSender decides whether a message counts (R3). It adopts a newer configuration in the message first (R15). With
// answer, a sender that is no member receives the configuration.
func (c *Core) checkSender(now Instant, h Header, cfg *Configuration, answer bool) error {
	if c.hs.Cfg.Version.Ver == 0 {
		if cfg == nil || cfg.Version.Ver == 0 {
			return dropped("no configuration yet")
		}
		if c.invitedBy(h, *cfg) {
			c.hs.ClusterID = h.ClusterID
			c.adoptFirst(now, *cfg)
			c.event(Event{Kind: EventJoined, Cfg: cfg.Version})
			return c.checkSender(now, h, nil, answer)
		}
		if h.ClusterID == (ClusterID{}) || h.ClusterID != c.hs.Promise {
			return c.boot.unpromised(c, h, *cfg)
		}
		if m, ok := cfg.Member(c.hs.ID); !ok || m.Inc != c.hs.Inc {
			return dropped("configuration without this node")
		}
		if c.boot.heardOther(c) {
			return c.boot.refuse(c)
		}
		c.hs.ClusterID = h.ClusterID
		c.adoptFirst(now, *cfg)
		c.event(Event{Kind: EventBootstrapped, Cfg: cfg.Version})
	}
	if h.ClusterID != c.hs.ClusterID {
		c.alarm("message from %s belongs to cluster %v, this is %v", h.From, h.ClusterID, c.hs.ClusterID)
		return dropped("of cluster %v", h.ClusterID)
	}
	if cfg != nil && cfg.Version.Compare(c.hs.Cfg.Version) > 0 {
		c.adoptConfig(now, *cfg)
	}
	m, ok := c.hs.Cfg.Member(h.From)
	if !ok || m.Inc != h.Inc {
		if answer {
			c.sendTerm(h.From)
		}
		return dropped("%s (incarnation %v) is no member", h.From, h.Inc)
	}
	if c.fromExitedRun(now, h) {
		return dropped("boot %d of %s has ended", h.Boot, h.From)
	}
	if err := c.checkRun(c.shownBy(h)); err != nil {
		return err
	}
	if c.opt.Membership != nil {
		c.mem.heard[h.From] = heardFrom{h.Inc, now}
	}
	if c.mem.announced[h.From].inc != h.Inc {
		delete(c.mem.announced, h.From) // the member's directory is not lost
	}
	c.beginColdStart(now)
	return nil
}

// invitedBy reports whether a configuration admits this node, which has none: as a learner, with its present
// incarnation. It becomes a voter of a first configuration only by its own promise (R26).
func (c *Core) invitedBy(h Header, cfg Configuration) bool {
	m, ok := cfg.Member(c.hs.ID)
	return ok && m.Inc == c.hs.Inc && !m.Voter && cfg.Version.CTerm > 0 && h.ClusterID != (ClusterID{}) &&
		c.opt.Membership != nil
}

// adoptFirst adopts the first configuration of a node. The directory may be a restored one, so the node asks the
// members what they remember of it, as on startup.
func (c *Core) adoptFirst(now Instant, cfg Configuration) {
	c.adoptConfig(now, cfg)
	c.beginStartupCheck(now)
}

// adoptConfig adopts a newer configuration (R15).
func (c *Core) adoptConfig(now Instant, cfg Configuration) {
	if c.role == RoleLeader && !c.takingOver && cfg.Version.CTerm == c.hs.Term {
		c.alarm("I11: configuration %+v of this leader's own term was not installed by it", cfg.Version)
		return
	}
	invariant(cfg.Version.Compare(c.hs.Cfg.Version) > 0, "I11: configuration would fall from %+v to %+v",
		c.hs.Cfg.Version, cfg.Version)
	old := c.hs.Cfg
	c.hs.Cfg = NewConfig(cfg.Version, cfg.Members, cfg.Admissions...)
	c.hs.Cfg.Register = cfg.Register
	c.dirty = true
	c.noteMembers(now, old)
	if term := cmp.Or(cfg.Version.CTerm, c.opt.FirstTerm); term > c.hs.Term {
		c.setTerm(now, term, "configuration of a higher term")
	}
	if cfg.Version.CTerm == c.hs.Term && c.hs.Vote.Kind == VoteNone && cfg.Version.CTerm > 0 {
		c.setVote(Vote{Kind: VoteClosed})
	}
	switch c.role {
	case RolePreCandidate, RoleCandidate, RoleLeader:
		c.stepDown(now, "another configuration was adopted", 0)
	case RoleFollower, RoleLearner:
		c.role = c.idleRole()
	}
	kind := EventConfig
	if !bytes.Equal(old.Register, cfg.Register) && slices.Equal(old.Members, cfg.Members) &&
		slices.Equal(old.Admissions, cfg.Admissions) {
		kind = EventRegister
	}
	c.event(Event{Kind: kind, Cfg: cfg.Version})
	c.observe(now)
}

// Admit decides whether a message of the application's layer counts, and raises the term if necessary (R2, R3). With
// fromLeader the sender claims to lead its term. The first such message of a term fixes the vote, which becomes
// durable before anything that the application writes after this call. If Admit returns false, the application must
// ignore the message.
func (c *Core) Admit(now Instant, h Header, fromLeader bool) bool {
	ok := c.admit(now, h, fromLeader)
	c.runCommands(now)
	return ok
}

func (c *Core) admit(now Instant, h Header, fromLeader bool) bool {
	if h.To != c.hs.ID || h.From == c.hs.ID || h.From == "" || c.hs.Cfg.Version.Ver == 0 || c.hs.Stale {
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

// acceptLeader notes the leader of the current term. It returns false if the term already has another one, or if this
// incarnation was replaced.
func (c *Core) acceptLeader(now Instant, id NodeID) bool {
	if c.replacedIn(c.hs.Cfg) {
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
	if c.hs.Vote.Kind == VoteNone {
		c.setVote(Vote{Kind: VoteFor, ID: id})
	}
	if c.role == RolePreCandidate || c.role == RoleCandidate {
		c.clearRole()
		c.role = c.idleRole()
		changed = true
	}
	if changed {
		c.event(Event{Kind: EventLeader, Peer: id})
		c.observe(now)
	}
	return true
}

func (c *Core) stepHB(now Instant, m Message) error {
	if !c.acceptLeader(now, m.From) {
		return dropped("this node does not follow %s in term %d", m.From, m.Term)
	}
	c.noteLeaderContact(now, m.Header)
	c.awaitHeartbeat(now)
	c.hook.LeaderHeartbeat(now, m.From, m.Term, m.Attachment)
	if m.Term != c.hs.Term {
		return nil // the hook has raised the term
	}
	c.heartbeat = receivedHeartbeat{term: m.Term, seq: m.Seq}
	c.acknowledge(now)
	return nil
}

// receivedHeartbeat is the newest heartbeat of the leader. It is zero when no answer is due.
type receivedHeartbeat struct {
	term  Term
	seq   uint64
	acked bool
}

// acknowledge answers the newest heartbeat if its term is still the current one (R15). The answer asserts the term,
// the vote and the durable configuration. It waits only for the first two: each takeover makes a new configuration,
// and a leader whose followers have slow disks would lose its quorum. Durable calls acknowledge again when one of the
// three has become durable.
func (c *Core) acknowledge(now Instant) {
	if c.heartbeat.seq == 0 || c.heartbeat.term != c.hs.Term || c.leader == "" || c.role == RoleLeader {
		return
	}
	if c.voteWrite() > c.durable || c.startupCheck.withholdsAck(c.leader) {
		return
	}
	c.heartbeat.acked = true
	ack := Message{
		Type: MsgHBAck, Seq: c.heartbeat.seq, CfgVersion: c.durableCfg.Version, Fitness: c.reportedFitness(),
		Attachment: binary.BigEndian.AppendUint64(nil, uint64(c.timing.LeaseDuration())),
	}
	ack.Reachable, ack.OK = c.reachable(now)
	c.send(c.leader, ack)
	if c.durableCfg.Version == c.hs.Cfg.Version {
		c.heartbeat = receivedHeartbeat{}
	}
}

func (c *Core) stepTimeoutNow(now Instant, m Message) error {
	if m.From != c.leader || c.role != RoleFollower || !c.selfVoter() {
		return dropped("TimeoutNow from %s, but the leader is %q", m.From, c.leader)
	}
	if !c.mayCampaign() {
		return dropped("TimeoutNow from %s, but this node cannot lead", m.From)
	}
	c.event(Event{Kind: EventTransfer, Peer: m.From})
	c.campaign(now, c.hs.Term)
	return nil
}
