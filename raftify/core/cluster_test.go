package core_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// testCluster is the simulated cluster that the transcript commands operate on.
type testCluster struct {
	t     *testing.T
	out   bytes.Buffer
	now   time.Duration
	nodes []*testNode
	net   []core.Message
	held  map[string]bool
	cuts  map[string]bool
	quiet bool
}

type queuedWrite struct {
	seq uint64
	hs  core.HardState
}

type testNode struct {
	id      core.NodeID
	c       *core.Core
	hs      core.HardState // the durable state
	backup  core.HardState
	writes  []queuedWrite
	nosync  bool
	paused  bool
	rnd     time.Duration
	offset  core.Instant // added to the true time
	stopped map[string]time.Duration
	boot    int // used to derive the session
	opt     core.Options
}

func (w *testCluster) printf(format string, args ...any) {
	fmt.Fprintf(&w.out, "  "+format+"\n", args...)
}

func (w *testCluster) node(args []string, id string) *testNode {
	w.t.Helper()
	for _, n := range w.nodes {
		if string(n.id) == id {
			return n
		}
	}
	w.fatal(args, "no node "+id)
	return nil
}

func (n *testNode) clock(now time.Duration) core.Instant {
	read := func(name string, off int64) int64 {
		if at, ok := n.stopped[name]; ok {
			return int64(at) + off
		}
		return int64(now) + off
	}
	return core.Instant{
		Mono: read("mono", n.offset.Mono), Boot: read("boot", n.offset.Boot),
		Real: read("real", n.offset.Real),
	}
}

func (w *testCluster) boot(n *testNode) {
	w.t.Helper()
	n.boot++
	n.hs.Boot++
	n.opt.State, n.opt.Session, n.opt.Now = n.hs, uint64(1000*n.boot), n.clock(w.now)
	c, err := core.New(n.opt)
	if errors.Is(err, core.ErrStaleDir) {
		w.printf("%s: %v", n.id, err)
		n.c = nil
		return
	}
	if err != nil {
		w.t.Fatal(err)
	}
	n.c, n.writes, n.paused = c, nil, false
	w.printf("%s starts: boot %d term %d vote %v cfg %s", n.id, n.hs.Boot, n.hs.Term, n.hs.Vote, key(n.hs.Cfg.Version))
}

func key(k core.ConfigVersion) string { return fmt.Sprintf("%d.%d", k.CTerm, k.Ver) }

func link(m core.Message) string { return string(m.From) + "->" + string(m.To) }

// noise reports whether the run command omits a message from its output.
func noise(m core.Message) bool {
	return m.Type == core.MsgHB || m.Type == core.MsgHBAck || m.Type == core.MsgPing || m.Type == core.MsgPong
}

func show(m core.Message) string {
	s := fmt.Sprintf("%s %v term %d", link(m), m.Type, m.Term)
	switch m.Type {
	case core.MsgPreVote:
		s += fmt.Sprintf(" next %d", m.NextTerm)
		if m.ExitNotice != nil {
			s += fmt.Sprintf(" (exit notice for %v)", *m.ExitNotice)
		}
	case core.MsgPreVoteResp:
		s += fmt.Sprintf(" next %d ok %v", m.NextTerm, m.OK)
	case core.MsgVote:
		if m.TransferOf > 0 {
			s += fmt.Sprintf(" transfer of %d", m.TransferOf)
		}
	case core.MsgVoteResp:
		s += fmt.Sprintf(" ok %v", m.OK)
	case core.MsgHB:
		s += fmt.Sprintf(" seq %d", m.Seq)
	case core.MsgHBAck:
		s += fmt.Sprintf(" seq %d cfg %s", m.Seq, key(m.CfgVersion))
	case core.MsgRegister, core.MsgRegisterResp:
		s += fmt.Sprintf(" request %d %q", m.Seq, m.Attachment)
	case core.MsgBootPropose, core.MsgTerm:
	case core.MsgBootPromise:
		s += fmt.Sprintf(" %v", m.Promise)
	default:
	}
	if m.Cfg != nil {
		s += " cfg " + key(m.Cfg.Version)
		if m.Type == core.MsgBootPropose {
			s += fmt.Sprintf(" %v", m.Cfg.Hash())
		}
	}
	return s
}

// drain prints and carries out all pending output of a core.
func (w *testCluster) drain(n *testNode) {
	for n.c != nil && n.c.HasReady() {
		r := n.c.Ready()
		for _, e := range r.Events {
			w.printf("%s", strings.Join(strings.Fields(event(n, e)), " "))
		}
		for _, a := range r.RegisterResults {
			w.printf("%s has answer %d: the register is %q", n.id, a.Seq, a.Value)
		}
		if r.HardState != nil {
			hs := *r.HardState
			promise := ""
			if hs.Promise != (core.ClusterID{}) && hs.Cfg.Version.Ver == 0 {
				promise = fmt.Sprintf(" promise %v", hs.Promise)
			}
			w.printf("%s writes %d: term %d vote %v cfg %s%s", n.id, r.Seq, hs.Term, hs.Vote, key(hs.Cfg.Version),
				promise)
			n.writes = append(n.writes, queuedWrite{r.Seq, hs})
		}
		for _, m := range r.Messages {
			if !w.quiet || !noise(m) {
				w.printf("%s", show(m))
			}
			if !w.cuts[link(m)] {
				w.net = append(w.net, m)
			} else if !w.quiet || !noise(m) {
				w.printf("lost: %s %v", link(m), m.Type)
			}
		}
		if !n.nosync {
			w.sync(n)
		}
	}
}

func event(n *testNode, e core.Event) string {
	switch e.Kind {
	case core.EventTerm:
		return fmt.Sprintf("%s term %d (%s)", n.id, e.Term, e.Detail)
	case core.EventRole:
		return fmt.Sprintf("%s is %v of term %d %s", n.id, e.Role, e.Term, paren(e.Detail))
	case core.EventLeader:
		if e.Peer == "" {
			return fmt.Sprintf("%s has no leader", n.id)
		}
		return fmt.Sprintf("%s follows %s", n.id, e.Peer)
	case core.EventRound:
		return fmt.Sprintf("%s round %d is answered", n.id, e.Seq)
	case core.EventRegister:
		return fmt.Sprintf("%s register %s", n.id, key(e.Cfg))
	case core.EventReconfigured:
		return fmt.Sprintf("%s installs %s: %s %s", n.id, key(e.Cfg), e.Detail, e.Peer)
	case core.EventConfig, core.EventBootstrapped, core.EventJoined:
		return fmt.Sprintf("%s %v %s", n.id, e.Kind, key(e.Cfg))
	default:
		return fmt.Sprintf("%s %v term %d %s %s", n.id, e.Kind, e.Term, e.Peer, paren(e.Detail))
	}
}

func paren(s string) string {
	if s == "" {
		return ""
	}
	return "(" + s + ")"
}

func (w *testCluster) sync(n *testNode) {
	if len(n.writes) == 0 {
		return
	}
	last := n.writes[len(n.writes)-1]
	n.hs, n.writes = last.hs, nil
	n.c.Durable(n.clock(w.now), last.seq)
	w.drain(n)
}

func (w *testCluster) pass(args []string) {
	w.t.Helper()
	d := w.dur(args, args[1])
	w.quiet = args[0] == "run"
	defer func() { w.quiet = false }()
	for end := w.now + d; w.now < end; {
		w.now += min(10*time.Millisecond, end-w.now)
		for _, n := range w.nodes {
			if n.c != nil && !n.paused && (len(args) == 2 || slices.Contains(args[2:], string(n.id))) {
				n.c.Tick(n.clock(w.now))
				w.drain(n)
			}
		}
		if args[0] == "run" {
			w.deliver(nil)
		}
	}
	if w.quiet {
		w.printf("(now %v)", w.now)
	}
}

// deliver delivers the messages in flight. If types is empty, it also delivers all messages that they trigger.
func (w *testCluster) deliver(types []string) {
	var kept []core.Message
	for len(w.net) > 0 {
		left := w.net
		w.net = nil
		for _, m := range left {
			to := w.node(nil, string(m.To))
			switch {
			case w.held[m.Type.String()], to.paused, len(types) > 0 && !slices.Contains(types, m.Type.String()) &&
				!slices.Contains(types, link(m)):
				kept = append(kept, m)
			case to.c == nil || w.cuts[link(m)]:
			default:
				loud := !w.quiet || !noise(m)
				if loud {
					w.printf("> %s", show(m))
				}
				if err := to.c.Step(to.clock(w.now), m); err != nil && loud {
					w.printf("%s: %v", to.id, err)
				}
				w.drain(to)
			}
		}
		if len(types) > 0 {
			break
		}
	}
	w.net = append(kept, w.net...)
}

func (w *testCluster) stepClock(args []string, n *testNode, name string, by int64) {
	w.t.Helper()
	switch name {
	case "mono":
		n.offset.Mono += by
	case "boot":
		n.offset.Boot += by
	case "real":
		n.offset.Real += by
	default:
		w.fatal(args, "no clock "+name)
	}
}
