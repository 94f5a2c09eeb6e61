package explore

import (
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// longAgo is long enough to make every timer in a core expire.
const longAgo = 10 * time.Minute

// msgKey is a comparable representation of a message, for use as a map key.
type msgKey struct {
	kind                   core.MessageType
	head                   core.Header
	nextTerm, transferOf   core.Term
	ok                     bool
	fitness                core.Fitness
	seq                    uint64
	cfg, cfgKey            core.ConfigVersion
	cfgHash, promise       core.ClusterID
	addr, attachment, more string
}

func keyOf(msg core.Message) msgKey {
	k := msgKey{
		kind: msg.Type, head: msg.Header, nextTerm: msg.NextTerm, transferOf: msg.TransferOf, ok: msg.OK, seq: msg.Seq,
		cfgKey: msg.CfgVersion, promise: msg.Promise, addr: msg.Addr, attachment: string(msg.Attachment),
		fitness: msg.Fitness,
	}
	if msg.Cfg != nil {
		k.cfg = msg.Cfg.Version
		k.cfgHash = msg.Cfg.Hash()
		k.more = fmt.Sprint(msg.Cfg.Admissions, string(msg.Cfg.Register))
	}
	if len(msg.Reachable) > 0 || msg.ExitNotice != nil {
		k.more += fmt.Sprint(msg.Reachable, msg.ExitNotice)
	}
	return k
}

// machine interns node states and messages, and computes the transitions of single nodes.
type machine struct {
	cfg         Config
	fingerprint *fingerprinter
	locals      []*nodeState
	byKey       map[[16]byte]uint32
	msgs        []core.Message
	ord         []uint32 // each message's index among the messages to the same receiver
	perTo       [maxNodes]uint32
	byMsg       map[msgKey]uint32
	log         func(format string, args ...any) // set while a trace is printed

	group    []perm
	roots    [maxNodes]uint32
	computed int // number of single-node transitions computed so far
}

func newMachine(cfg Config) *machine {
	return &machine{
		fingerprint: newFingerprinter(cfg.timing()),
		cfg:         cfg, group: cfg.group(), byKey: map[[16]byte]uint32{}, byMsg: map[msgKey]uint32{},
	}
}

func (m *machine) logf(format string, args ...any) {
	if m.log != nil {
		m.log(format, args...)
	}
}

// send adds msg to the set of messages that l has sent, unless it cannot affect anything. From then on, the message
// can be delivered any number of times.
func (m *machine) send(l *nodeState, msg core.Message) {
	switch msg.Type {
	case core.MsgHB:
		l.beats = msg.Seq
	case core.MsgHBAck:
		if m.cfg.Timed == nil {
			msg.Seq = 0 // on delivery it acknowledges the latest heartbeat, because no ack is late without a time model
		}
	default:
	}
	to := indexOf(msg.To)
	if to < 0 || to >= m.cfg.Nodes || !m.affectsSafety(&msg) {
		return
	}
	m.put(l, to, msg)
}

// put adds msg to the set of messages that l has sent. Unlike send, it does so unconditionally.
func (m *machine) put(l *nodeState, to int, msg core.Message) {
	id := m.internMessage(msg)
	if i, found := slices.BinarySearch(l.out[to], id); !found {
		l.out[to] = slices.Insert(slices.Clone(l.out[to]), i, id)
	}
}

// internMessage interns msg and returns its index.
func (m *machine) internMessage(msg core.Message) uint32 {
	k := keyOf(msg)
	id, ok := m.byMsg[k]
	if !ok {
		id = uint32(len(m.msgs))
		m.byMsg[k] = id
		m.msgs = append(m.msgs, msg)
		to := indexOf(msg.To)
		m.ord = append(m.ord, m.perTo[to])
		m.perTo[to]++
	}
	return id
}

// affectsSafety reports whether a message can affect anything other than timing. When time is unconstrained, a rejected
// vote only makes a candidate give up, which it can do at any time anyway. Likewise, an HBAck only confirms a quorum
// that the leader can lose at any time, unless a membership change or leadership transfer is waiting for it.
func (m *machine) affectsSafety(msg *core.Message) bool {
	switch msg.Type {
	case core.MsgVoteResp, core.MsgPreVoteResp:
		return msg.OK
	case core.MsgTerm:
		return false // see gossip
	case core.MsgHBAck:
		return m.cfg.Timed != nil || m.cfg.installs() && msg.CfgVersion.CTerm == msg.Term // see ackFirstHeartbeat
	default:
		return true
	}
}

// initialStates returns the initial state of each node.
func (m *machine) initialStates() (at [maxNodes]uint32) {
	voters := m.cfg.Voters
	if voters == 0 {
		voters = m.cfg.Nodes
	}
	ms := make([]core.Member, 0, m.cfg.Nodes)
	for i := range m.cfg.Nodes {
		ms = append(ms, core.Member{ID: idOf(i), Inc: incOf(i, 0), Addr: addrOf(idOf(i)), Voter: i < voters})
	}
	cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, ms)
	for i := range m.cfg.Nodes {
		l := &nodeState{node: i, app: &probeHook{id: idOf(i)}, now: epoch()}
		l.app.disk = core.HardState{ID: idOf(i), Inc: incOf(i, 0), Vote: core.Vote{Kind: core.VoteNone}}
		l.app.disk.Cfg = cfg
		l.app.disk.ClusterID = cfg.Hash()
		l.app.cfg = cfg
		m.start(l)
		m.drainReady(l)
		at[i] = m.intern(l, 0, action{})
	}
	m.roots = at
	return at
}

// epoch returns the reading of a node's clocks when it first starts.
func epoch() core.Instant {
	return core.Instant{Mono: int64(time.Hour), Boot: int64(time.Hour), Real: int64(time.Hour)}
}

// intern completes a transition and returns the index of the resulting node state, which it stores if it is new.
func (m *machine) intern(l *nodeState, from uint32, by action) uint32 {
	if m.cfg.Timed == nil && l.core != nil {
		// Expire all timers. The exceptions are a leader, whose clock must stand still, and a node without a
		// configuration, which does not use its clock.
		if s := l.core.Status(); s.Role != core.RoleLeader && s.Cfg.Version.Ver > 0 {
			l.advance(longAgo)
		}
	}
	l.derive()
	k := m.fingerprint.fingerprint(l)
	if id, ok := m.byKey[k]; ok {
		return id
	}
	l.from = from
	l.by = by
	id := uint32(len(m.locals))
	m.locals = append(m.locals, l)
	m.byKey[k] = id
	return id
}

// apply computes the state that a node in state id reaches through act. It returns id if the transition exceeds the
// bounds or changes nothing.
func (m *machine) apply(id uint32, act action) (to uint32) {
	m.computed++
	was := m.locals[id]
	l := was.clone()
	defer func() {
		if r := recover(); r != nil { // one of the core's own assertions failed
			l.core = was.core
			l.app = was.app
			l.fail("panic: %v", r)
			to = m.intern(l, id, act)
		}
	}()
	if !m.act(l, act) {
		return id
	}
	m.drainReady(l)
	m.syncEagerly(l)
	if act.kind == actDeliver && m.cfg.Timed == nil && m.cfg.installs() && m.msgs[act.arg].Type == core.MsgHB &&
		!m.mayCrash(l) {
		m.deliver(l, m.msgs[act.arg]) // deliver it again, now that its contents are durable
		m.drainReady(l)
		m.syncEagerly(l)
	}
	s := l.core.Status()
	if m.cfg.InFlight > 0 && len(l.writes) > m.cfg.InFlight {
		return id
	}
	if s.Term > m.cfg.MaxTerm || s.Term == m.cfg.MaxTerm && s.Role == core.RolePreCandidate {
		return id
	}
	return m.intern(l, id, act)
}

func (m *machine) act(l *nodeState, act action) bool {
	c := l.core
	switch act.kind {
	case actDeliver:
		m.deliver(l, m.msgs[act.arg])
	case actTimeout:
		if !m.cfg.StepDowns && c.Status().Role == core.RoleLeader { // step down first, then campaign
			if c.Status().Term == m.cfg.MaxTerm {
				return false
			}
			l.advance(longAgo)
			m.tick(l)
			m.drainReady(l)
		}
		l.advance(longAgo)
		m.tick(l)
	case actTick:
		m.tick(l)
	case actSync:
		m.sync(l, int(act.arg))
	case actCrash, actWipe:
		if act.kind == actWipe {
			l.gen++
			l.app.disk = core.HardState{ID: l.id(), Inc: incOf(l.node, l.gen), Vote: core.Vote{Kind: core.VoteNone}}
			l.hist = disclosures{won: l.hist.won, installed: l.hist.installed}
			l.app.cfg = core.Configuration{}
			l.spent.wipes++
			if m.cfg.Timed == nil {
				l.now = epoch() // a wiped node remembers nothing, so reset its clock too
			}
		} else {
			l.spent.crashes++
		}
		m.start(l)
	case actReconfig:
		l.spent.reconfigs++
		return c.Reconfigure(l.now, m.cfg.Changes[act.arg]) == nil
	case actRegister:
		l.spent.registers++
		body := []byte{byte(c.Status().Term)<<4 | l.spent.registers} // unique for each term and request
		return c.RequestRegister(l.now, uint64(l.spent.registers), body) == nil
	case actTransfer:
		l.spent.transfers++
		return c.Transfer(l.now, idOf(int(act.arg))) == nil
	case actRefused:
		c.Suspect(l.now, c.Status().Leader)
	case actTime:
		rate := 1.0
		if m.cfg.Timed.Rates != nil {
			rate = m.cfg.Timed.Rates[l.node]
		}
		l.advance(time.Duration(float64(m.cfg.Timed.Quantum) * rate))
	}
	return true
}

// syncEagerly immediately makes all writes durable on a node that can no longer crash. This omits no behaviour, because
// the other nodes cannot distinguish a slow disk from a slow message.
func (m *machine) syncEagerly(l *nodeState) {
	for !m.mayCrash(l) && len(l.writes) > 0 {
		m.sync(l, 0)
		m.drainReady(l)
	}
}

// sync makes pending write i and all earlier writes durable.
func (m *machine) sync(l *nodeState, i int) {
	w := l.writes[i]
	l.writes = slices.Clone(l.writes[i+1:])
	l.app.disk = w.hs
	l.core.Durable(l.now, w.seq)
}

// mayCrash reports whether a node can still crash, and so lose writes that are not durable.
func (m *machine) mayCrash(l *nodeState) bool {
	return int(l.spent.crashes) < m.cfg.Crashes && (m.cfg.CrashOnly == "" || m.cfg.CrashOnly == l.id())
}

// mayRestart reports whether a node may restart after it has sent messages.
func (m *machine) mayRestart(l *nodeState) bool { return m.mayCrash(l) || l.spent.crashes > 0 }

func (m *machine) deliver(l *nodeState, msg core.Message) {
	s := l.core.Status()
	if member, ok := s.Cfg.Member(msg.From); ok && member.Inc == msg.Inc {
		if p := &l.peers[indexOf(msg.From)]; msg.Boot > p.boot {
			*p = nodeRun{msg.Boot, msg.Session}
		}
		if m.cfg.Timed == nil && msg.Type == core.MsgVote && s.Role == core.RoleLeader && msg.Term > s.Term {
			l.advance(longAgo) // let its lease expire, as if it had lost its quorum without noticing
		}
	}
	if m.cfg.Timed == nil && msg.Type == core.MsgHBAck && msg.Term == s.Term {
		if msg.CfgVersion != s.Cfg.Version || l.ackedBy[indexOf(msg.From)] == msg.CfgVersion {
			return // the leader is not waiting for this acknowledgement
		}
		l.ackedBy[indexOf(msg.From)] = msg.CfgVersion
		msg.Seq = l.beats
	}
	_ = l.core.Step(l.now, msg)
}

// tick calls Tick on a node's core. Unless Config.PreVotes is set, any pre-votes that the node requests are granted
// immediately.
func (m *machine) tick(l *nodeState) {
	l.core.Tick(l.now)
	if l.core.Status().Role != core.RolePreCandidate {
		return
	}
	if m.cfg.PreVotes {
		l.rounds++
		return
	}
	// drainReady has not run yet, so the pre-vote requests are still queued in the core.
	r := l.core.Ready()
	if r.HardState != nil {
		l.writes = append(slices.Clone(l.writes), write{r.Seq, *r.HardState})
	}
	for _, e := range r.Events {
		l.onEvent(e)
	}
	for _, msg := range r.Messages {
		if msg.Type != core.MsgPreVote {
			m.onSend(l, msg)
			m.send(l, msg)
			continue
		}
		l.granted(msg)
	}
}

// granted simulates a response that grants the pre-vote request msg.
func (ns *nodeState) granted(msg core.Message) {
	h := ns.responseHeader(msg)
	_ = ns.core.Step(ns.now, core.Message{
		Type: core.MsgPreVoteResp, Header: h, NextTerm: msg.NextTerm, Seq: msg.Seq,
		OK: true,
	})
}
