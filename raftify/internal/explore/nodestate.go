package explore

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// actionCounts counts how many of each bounded action a node has performed. The bounds in Config apply to the sum over
// all nodes.
type actionCounts struct {
	crashes, wipes, reconfigs, registers, transfers uint8
}

// sentVote is a vote that was sent.
type sentVote struct {
	term core.Term
	who  core.NodeID
}

// ackedCfg is the latest configuration that a node has acknowledged in a term.
type ackedCfg struct {
	term core.Term
	key  core.ConfigVersion
}

// disclosures records everything that a node has revealed to other nodes since its disk was created; won and installed
// are kept even if the disk is replaced. It only ever grows, so a violated property stays violated.
type disclosures struct {
	term      core.Term            // the highest term that it has sent
	votes     []sentVote           // by term
	acked     []ackedCfg           // by term
	won       []core.Term          // terms that it has won
	installed []core.Configuration // configurations that it has installed
	answered  []registerResult     // register values that it has returned in responses
}

// registerResult is a register value that the leader of term has reported as decided.
type registerResult struct {
	term  core.Term
	value string
}

// nodeRun identifies one run (process) of a node.
type nodeRun struct{ boot, session uint64 }

// write is a hard-state write that is not durable yet.
type write struct {
	seq uint64
	hs  core.HardState
}

// nodeState is the state of a single node: everything that determines its future behaviour, the messages that it has
// sent, and its history. Each local is stored once and is immutable, apart from its cached transitions.
type nodeState struct {
	node   int
	core   *core.Core
	app    *probeHook
	now    core.Instant // the current reading of this node's clocks
	writes []write
	gen    uint8 // disk generation, incremented by each wipe
	rounds uint8 // pre-vote rounds in this term
	peers  [maxNodes]nodeRun
	beats  uint64 // sequence number of the latest heartbeat
	// ackedBy holds the latest configuration that each node has acknowledged to this leader.
	ackedBy [maxNodes]core.ConfigVersion
	out     [maxNodes][]uint32
	hist    disclosures
	spent   actionCounts

	// The remaining fields are derived or cached, and are not part of the state.
	wonMask   uint32
	lease     bool
	violation string // a violation that can be detected from this node's state alone
	next      []uint32
	steps     []step
	expanded  bool
	later     uint32 // index of the state one time step later, plus 1; 0 if not computed yet
	from      uint32 // from and by are the state and action through which this state was first reached
	by        action
	images    []uint32
}

// step is a transition that does not involve receiving a message.
type step struct {
	act action
	to  uint32
}

// kind is the type of an action. The zero value means no action.
type kind uint8

const (
	actDeliver kind = iota + 1
	actTimeout      // all timers expire, then a tick
	actTick         // a tick (only with Timed)
	actSync         // the oldest arg+1 pending writes become durable
	actCrash        // crash and restart
	actWipe         // crash and restart with an empty disk
	actReconfig
	actRegister
	actTransfer
	actTime    // one step of true time
	actRefused // the leader's host refuses a connection
)

// action identifies one transition by its kind, the node that performs it, and an argument that selects the message,
// membership change or transfer target.
type action struct {
	kind kind
	node uint8
	arg  uint32
}

func (ns *nodeState) clone() *nodeState {
	d := *ns
	d.app = ns.app.clone()
	d.core = ns.core.Clone(d.app)
	d.next = nil
	d.steps = nil
	d.expanded = false
	d.later = 0
	d.violation = ""
	d.images = nil
	return &d
}

// disk returns the durable state.
func (ns *nodeState) disk() *core.HardState { return &ns.app.disk }

func (ns *nodeState) fail(format string, args ...any) {
	if ns.violation == "" {
		ns.violation = fmt.Sprintf(format, args...)
	}
}

func (ns *nodeState) id() core.NodeID { return ns.app.id }

// advance moves a node's clocks forward.
func (ns *nodeState) advance(d time.Duration) {
	ns.now.Mono += int64(d)
	ns.now.Boot += int64(d)
	ns.now.Real += int64(d)
}

// sessionOf returns a deterministic session id for a run. Real session ids are random.
func sessionOf(node int, gen uint8, boot uint64) uint64 {
	return boot*100 + uint64(gen)*10 + uint64(node)
}

// knownRun returns the latest run of node i that this node has heard from, or node i's first run if it has heard from
// none.
func (ns *nodeState) knownRun(i int) nodeRun {
	if s := ns.peers[i]; s.boot > 0 {
		return s
	}
	return nodeRun{1, sessionOf(i, 0, 1)}
}

// start creates a new core from the node's durable state, and checks that this state is consistent with what the node
// sent before (I2).
func (m *machine) start(l *nodeState) {
	hs := l.disk()
	if hs.Term < l.hist.term {
		l.fail("I2: %s restarts in term %d, but sent term %d before", l.id(), hs.Term, l.hist.term)
	}
	for _, v := range l.hist.votes {
		if v.term == hs.Term && hs.Vote != (core.Vote{Kind: core.VoteFor, ID: v.who}) {
			l.fail("I2: %s restarts in term %d with vote %v, but voted for %s before", l.id(), hs.Term, hs.Vote, v.who)
		}
	}
	hs.Boot = 1 // never incremented, so messages from earlier runs are accepted, which is more than R3 allows
	l.app.BasicHook = core.BasicHook{}
	l.writes = nil
	l.rounds = 0
	l.peers = [maxNodes]nodeRun{}
	opt := core.Options{
		State: *hs, Session: sessionOf(l.node, l.gen, hs.Boot), Addr: addrOf(l.id()), Timing: m.cfg.timing(),
		Hook: l.app, Rand: func(int64) int64 { return 0 }, Now: l.now,
		ChangeRegister: appendRequest,
	}
	c, err := core.New(opt)
	if err != nil {
		l.fail("start: %v", err)
		return
	}
	l.core = c
	if m.cfg.OnCore != nil {
		m.cfg.OnCore(c)
	}
}

// appendRequest is the explorer's ChangeRegister function. It appends each request to the register, so that a lost
// update can be detected.
func appendRequest(value, request []byte) ([]byte, error) {
	if bytes.Contains(value, request) {
		return value, nil
	}
	return append(slices.Clone(value), request...), nil
}

func idOf(i int) core.NodeID              { return core.NodeID(rune('1' + i)) }
func addrOf(id core.NodeID) string        { return "node" + string(id) + ":7946" }
func indexOf(id core.NodeID) int          { return int(id[0] - '1') }
func incOf(i int, gen uint8) (c core.Inc) { c[0], c[1] = byte(i+1), gen+1; return c }

// drainReady plays the role of the driver: it drains the core's output, and records the effects that other nodes can
// observe.
func (m *machine) drainReady(l *nodeState) {
	if m.cfg.Timed == nil { // time is unconstrained, so reset the election backoff, which has no effect
		l.app.Command(core.Command{Kind: core.CmdCommitted, Term: 0})
		l.core.Process(l.now)
	}
	for l.core.HasReady() {
		r := l.core.Ready()
		for _, e := range r.Events {
			m.logf("      %s %v term %d %v %s %s", l.id(), e.Kind, e.Term, e.Role, e.Peer, e.Detail)
			l.onEvent(e)
		}
		if r.HardState != nil {
			m.logf("      %s writes %d: term %d, vote %v, configuration %v", l.id(), r.Seq, r.HardState.Term,
				r.HardState.Vote, r.HardState.Cfg.Version)
			l.writes = append(slices.Clone(l.writes), write{r.Seq, *r.HardState})
		}
		for _, a := range r.RegisterResults {
			m.logf("      %s answers: the register is %v", l.id(), a.Value)
			l.hist.answered = append(slices.Clone(l.hist.answered),
				registerResult{l.core.Status().Term, string(a.Value)})
		}
		won := slices.ContainsFunc(r.Events, func(e core.Event) bool { return e.Kind == core.EventElected })
		for _, msg := range r.Messages {
			m.logf("      %s", describe(msg))
			m.onSend(l, msg)
			m.send(l, msg)
			if won && msg.Type == core.MsgHB && m.cfg.Timed == nil {
				l.ackFirstHeartbeat(msg)
			}
		}
	}
	if l.app.bad != "" {
		l.fail("%s", l.app.bad)
	}
	m.gossip(l)
}

// ackFirstHeartbeat simulates the acknowledgement of a new leader's first heartbeat by a node that has not yet stored
// any configuration from this term. As a result, a membership change or leadership transfer never fails because a node
// appears unreachable, but still has to wait for real acknowledgements of the configuration.
func (ns *nodeState) ackFirstHeartbeat(msg core.Message) {
	s := ns.core.Status()
	_ = ns.core.Step(ns.now, core.Message{
		Type: core.MsgHBAck, Header: ns.responseHeader(msg), Seq: msg.Seq,
		CfgVersion: core.ConfigVersion{Ver: s.Cfg.Version.Ver},
	})
}

// responseHeader returns the header for a simulated response to msg, which this node has sent.
func (ns *nodeState) responseHeader(msg core.Message) core.Header {
	h := msg.Header
	h.From = msg.To
	h.To = msg.From
	member, _ := ns.core.Status().Cfg.Member(h.From)
	h.Inc = member.Inc
	from := ns.knownRun(indexOf(h.From))
	h.Boot = from.boot
	h.Session = from.session
	return h
}

// gossip sends a node's durable term to all other nodes, both with and without its configuration, as if each of them
// had sent it a message with a lower term.
func (m *machine) gossip(l *nodeState) {
	s := l.core.Status()
	if m.cfg.Timed != nil || s.Cfg.Version.Ver == 0 || l.disk().Term != s.Term || s.Term == 0 {
		return
	}
	for i := range m.cfg.Nodes {
		if i == l.node {
			continue
		}
		m.put(l, i, core.Message{Type: core.MsgTerm, Header: l.core.Header(idOf(i))})
		if l.disk().Cfg.Version == s.Cfg.Version {
			cfg := s.Cfg
			m.put(l, i, core.Message{Type: core.MsgTerm, Header: l.core.Header(idOf(i)), Cfg: &cfg})
		}
	}
}

func (ns *nodeState) onEvent(e core.Event) {
	switch e.Kind {
	case core.EventElected:
		if slices.Contains(ns.hist.won, e.Term) {
			ns.fail("R9: %s leads term %d a second time", ns.id(), e.Term)
		}
		ns.hist.won = append(slices.Clone(ns.hist.won), e.Term)
		ns.ackedBy = [maxNodes]core.ConfigVersion{}
	case core.EventTerm:
		ns.rounds = 0
	case core.EventReconfigured:
		ns.installed()
	case core.EventAlarm:
		if e.Peer == "" {
			ns.fail("alarm: %s: %s", ns.id(), e.Detail)
		}
	default:
	}
}

// installed records a configuration that this leader has installed, and checks that it changes at most one voter
// (I11).
func (ns *nodeState) installed() {
	cfg := ns.core.Status().Cfg
	was := ns.app.prev
	apart := 0
	for _, pair := range [][2]core.Configuration{{was, cfg}, {cfg, was}} {
		for _, x := range pair[0].Members {
			if o, ok := pair[1].Member(x.ID); x.Voter && (!ok || !o.Voter || o.Inc != x.Inc) {
				apart++
			}
		}
	}
	if apart > 1 || !cfg.IsVoter(ns.id()) || cfg.Version.Ver != was.Version.Ver+1 {
		ns.fail("I11: %s replaces %v by %v, %d voters apart", ns.id(), was.Version, cfg.Version, apart)
	}
	ns.hist.installed = append(slices.Clone(ns.hist.installed), cfg)
}

// onSend records an outgoing message in the node's history, and checks it against I2, I4 and I11.
func (m *machine) onSend(l *nodeState, msg core.Message) {
	h := &l.hist
	if msg.Term < h.term {
		l.fail("I2: %s sends %v of term %d after term %d", l.id(), msg.Type, msg.Term, h.term)
	}
	if m.mayRestart(l) && m.affectsSafety(&msg) {
		h.term = max(h.term, msg.Term)
	}
	switch {
	case msg.Type == core.MsgVote:
		l.voted(msg.Term, msg.From)
	case msg.Type == core.MsgVoteResp && msg.OK:
		l.voted(msg.Term, msg.To)
		if got, want := string(msg.Attachment), promised(msg.Term, msg.To); got != want {
			l.fail("I4: the report in the vote of %s for %s in term %d was read when the disk had %q", l.id(), msg.To,
				msg.Term, got)
		}
	case msg.Type == core.MsgHBAck && m.cfg.installs():
		for _, a := range h.acked {
			if msg.CfgVersion.Compare(a.key) < 0 {
				l.fail("I11: %s acknowledges configuration %v after %v", l.id(), msg.CfgVersion, a.key)
			}
		}
		i := slices.IndexFunc(h.acked, func(a ackedCfg) bool { return a.term == msg.Term })
		switch {
		case i < 0:
			h.acked = append(slices.Clone(h.acked), ackedCfg{msg.Term, msg.CfgVersion})
		case h.acked[i].key != msg.CfgVersion:
			h.acked = slices.Clone(h.acked)
			h.acked[i].key = msg.CfgVersion
		}
	}
}

func (ns *nodeState) voted(t core.Term, who core.NodeID) {
	for _, v := range ns.hist.votes {
		if v.term == t && v.who != who {
			ns.fail("I2: %s votes for %s and for %s in term %d", ns.id(), v.who, who, t)
		}
		if v.term == t {
			return
		}
	}
	ns.hist.votes = append(slices.Clone(ns.hist.votes), sentVote{t, who})
}

// derive recomputes wonMask and lease after a transition.
func (ns *nodeState) derive() {
	ns.wonMask = 0
	for _, t := range ns.hist.won {
		ns.wonMask |= 1 << t
	}
	ns.lease = ns.core != nil && ns.core.Status().Lease.Left(ns.now) > 0
}
