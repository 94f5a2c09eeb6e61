package core_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest/transcript"
)

var update = flag.Bool("update", false, "rewrite the transcripts in testdata")

// TestTranscripts runs the commands of each testdata/*.txt and compares the output of the cores. A line without
// indentation is a command, an indented line is output, and # begins a comment.
//
//	cluster 3            starts three voters; node n uses n*30ms as its random delay (see rand)
//	bootstrap 3 of 4     starts four nodes without a configuration; three of them form the cluster
//	members 3 of 4 1s    starts four nodes, three of them voters, with automatic membership and DemoteAfter 1s
//	member promote 4     changes the membership on the leader: promote, demote, remove, leave, invite
//	wipe 3, move 3 addr  empties the directory, or changes the address, from the next restart on
//	backup 3, restore 3  copies the directory; restores the copy from the next restart on
//	rand 2 100ms         sets the random delay of node 2
//	tick 40ms [1 2]      lets time pass in steps of 10ms, and ticks the nodes; delivers nothing
//	deliver [Vote 1->2]  delivers all messages and those that follow from them; or only messages of these types or
//	                     links
//	run 400ms            alternates tick and deliver; does not show heartbeats and their responses
//	silent 300ms         like run, but without output, and followed by status
//	drop 2->3 [Vote]     loses messages in flight
//	cut 1 | 1-3 | 1->3   cuts a node, a link, or one direction; heal repairs all links
//	hold TimeoutNow      keeps messages of a type in flight until letgo
//	crash 2, restart 2   stops a node, which loses the writes that are not fsynced; starts it again
//	nosync 2             stops fsyncs; fsync 2 does one, autosync 2 resumes them
//	pause 1, resume 1    pauses a node, which then does nothing
//	transfer 1 [2], suspect 3 1, round 1
//	request 2 x [7]      node 2 asks for x in the register, a set of letters, as request 7 (default 1); - only reads,
//	                     ! is refused
//	exit 3 1 [boot=1 session=9 inc=7]     sends 3 an exit notice for the current or last run of 1, or for another run
//	clock 1 boot+1s real-1h               steps clocks of a node; stop 1 mono stops one, start 1 mono starts it
//	send 2->1 HBAck boot=1 session=9 term=3    sends a forged message
//	status [1], lease 1, backoff 1
func TestTranscripts(t *testing.T) {
	transcript.Test(t, *update, func(t *testing.T) transcript.World {
		t.Helper()
		return &testCluster{t: t}
	})
}

// Command implements [transcript.World].
func (w *testCluster) Command(args []string) string {
	w.t.Helper()
	w.out.Reset()
	w.command(args)
	return w.out.String()
}

func (w *testCluster) fatal(args []string, err any) {
	w.t.Helper()
	w.t.Fatalf("%s: %v", strings.Join(args, " "), err)
}

func (w *testCluster) dur(args []string, s string) time.Duration {
	w.t.Helper()
	d, err := time.ParseDuration(s)
	if err != nil {
		w.fatal(args, err)
	}
	return d
}

func (w *testCluster) command(args []string) {
	w.t.Helper()
	arg := func(i int) string {
		if i < len(args) {
			return args[i]
		}
		return ""
	}
	switch args[0] {
	case "cluster":
		w.create(args, arg(1), 0)
	case "bootstrap":
		expect, err := strconv.Atoi(arg(1))
		if err != nil {
			w.fatal(args, err)
		}
		w.create(args, arg(3), expect)
	case "members":
		w.create(args, arg(3), 0)
		w.grow(args)
	case "member":
		w.member(args)
	case "wipe":
		n := w.node(args, arg(1))
		n.boot += 10
		n.hs = core.HardState{ID: n.id, Inc: core.Inc{byte(n.boot), n.hs.Inc[0]}, Vote: core.Vote{Kind: core.VoteNone}}
	case "backup":
		n := w.node(args, arg(1))
		n.backup = n.hs
	case "restore":
		n := w.node(args, arg(1))
		n.hs = n.backup
	case "move":
		w.node(args, arg(1)).opt.Addr = arg(2)
	case "rand":
		w.node(args, arg(1)).rnd = w.dur(args, arg(2))
	case "tick", "run":
		w.pass(args)
	case "silent":
		before := w.out.Len()
		w.pass([]string{"run", arg(1)})
		w.out.Truncate(before)
		w.ask([]string{"status"})
	case "deliver":
		w.deliver(args[1:])
	case "drop":
		w.net = slices.DeleteFunc(w.net, func(m core.Message) bool {
			hit := link(m) == arg(1) && (arg(2) == "" || m.Type.String() == arg(2))
			if hit {
				w.printf("lost: %s", show(m))
			}
			return hit
		})
	case "cut", "heal", "hold", "letgo":
		w.links(args)
	case "crash", "restart", "nosync", "fsync", "autosync", "pause", "resume", "clock", "stop", "start":
		w.machine(args, w.node(args, arg(1)))
	case "transfer", "suspect", "round", "send", "exit", "request":
		w.act(args)
	case "status", "lease", "backoff":
		w.ask(args)
	default:
		w.fatal(args, "unknown command")
	}
}

// addLetter is the register function for the transcripts. The register holds a set of letters in insertion order.
func addLetter(value, request []byte) ([]byte, error) {
	switch {
	case request[0] == '!':
		return nil, errors.New("refused")
	case bytes.Contains(value, request):
		return value, nil
	}
	return append(slices.Clone(value), request...), nil
}

func (w *testCluster) create(args []string, count string, expect int) {
	w.t.Helper()
	n, err := strconv.Atoi(count)
	if err != nil {
		w.fatal(args, err)
	}
	w.now, w.nodes, w.net, w.held, w.cuts = 0, nil, nil, map[string]bool{}, map[string]bool{}
	var ms []core.Member
	var peers []core.Peer
	for i := range n {
		id := core.NodeID(strconv.Itoa(i + 1))
		addr := "node" + string(id)
		ms = append(ms, core.Member{ID: id, Inc: core.Inc{byte(i + 1)}, Addr: addr, Voter: true})
		peers = append(peers, core.Peer{ID: id, Addr: addr})
	}
	cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, ms)
	for i, m := range ms {
		tn := &testNode{id: m.ID, rnd: time.Duration(i+1) * 30 * time.Millisecond, stopped: map[string]time.Duration{}}
		tn.hs = core.HardState{ID: m.ID, Inc: m.Inc, Vote: core.Vote{Kind: core.VoteNone}}
		if expect == 0 {
			tn.hs.Cfg, tn.hs.ClusterID = cfg, cfg.Hash()
		}
		tn.opt = core.Options{
			Addr: m.Addr, Peers: peers, Expect: expect, Timing: core.DefaultTiming(1),
			Rand: func(int64) int64 { return int64(tn.rnd) },
			Sign: func(core.HighWaterMark) []byte { return []byte("signed") }, ChangeRegister: addLetter,
		}
		w.nodes = append(w.nodes, tn)
		w.boot(tn)
	}
}

// grow enables automatic membership for the cluster. Only the first nodes are voters, and the remaining nodes start
// outside the configuration.
func (w *testCluster) grow(args []string) {
	w.t.Helper()
	voters, err := strconv.Atoi(args[1])
	if err != nil {
		w.fatal(args, err)
	}
	k := &core.Membership{MaxVoters: len(w.nodes)}
	if len(args) > 4 {
		k.DemoteAfter = w.dur(args, args[4])
	}
	cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, w.nodes[0].hs.Cfg.Members[:voters])
	w.out.Reset()
	for i, n := range w.nodes {
		n.opt.Membership, n.boot = k, 0
		n.hs = core.HardState{ID: n.id, Inc: n.hs.Inc, Vote: core.Vote{Kind: core.VoteNone}}
		if i < voters {
			n.hs.Cfg, n.hs.ClusterID = cfg, cfg.Hash()
		}
		w.boot(n)
	}
}

// member changes the membership on the leader.
func (w *testCluster) member(args []string) {
	w.t.Helper()
	for _, n := range w.nodes {
		if n.c == nil || n.c.Status().Role != core.RoleLeader {
			continue
		}
		for kind := core.ChangeAdd; kind <= core.ChangeMove; kind++ {
			if kind.String() == args[1] {
				if err := n.c.Reconfigure(n.clock(w.now),
					core.Change{Kind: kind, Member: core.Member{ID: core.NodeID(args[2])}}); err != nil {
					w.printf("%s: %v", n.id, err)
				}
			}
		}
		w.drain(n)
	}
}

func (w *testCluster) links(args []string) {
	w.t.Helper()
	switch args[0] {
	case "heal":
		w.cuts = map[string]bool{}
	case "hold":
		w.held[args[1]] = true
	case "letgo":
		w.held = map[string]bool{}
	case "cut":
		what := args[1]
		if strings.Contains(what, "->") {
			w.cuts[what] = true
			return
		}
		if a, b, ok := strings.Cut(what, "-"); ok {
			w.cuts[a+"->"+b], w.cuts[b+"->"+a] = true, true
			return
		}
		for _, n := range w.nodes {
			w.cuts[what+"->"+string(n.id)], w.cuts[string(n.id)+"->"+what] = true, true
		}
	}
}

func (w *testCluster) machine(args []string, n *testNode) {
	w.t.Helper()
	switch args[0] {
	case "crash":
		w.printf("%s is down, %d writes are lost", n.id, len(n.writes))
		n.c, n.writes = nil, nil
	case "restart":
		n.c = nil
		w.boot(n)
	case "nosync":
		n.nosync = true
	case "fsync":
		w.sync(n)
	case "autosync":
		n.nosync = false
		w.sync(n)
	case "pause":
		n.paused = true
	case "resume":
		n.paused = false
	case "stop":
		n.stopped[args[2]] = w.now
	case "start":
		lost := int64(n.stopped[args[2]] - w.now)
		delete(n.stopped, args[2])
		w.stepClock(args, n, args[2], lost)
	case "clock":
		for _, a := range args[2:] {
			i := strings.IndexAny(a, "+-")
			if i < 0 {
				w.fatal(args, "want mono+1s")
			}
			w.stepClock(args, n, a[:i], int64(w.dur(args, a[i:])))
		}
	}
}

func (w *testCluster) act(args []string) {
	w.t.Helper()
	if args[0] == "send" {
		w.forge(args)
		return
	}
	n := w.node(args, args[1])
	now := n.clock(w.now)
	switch args[0] {
	case "transfer":
		to := core.NodeID("")
		if len(args) > 2 {
			to = core.NodeID(args[2])
		}
		if err := n.c.Transfer(now, to); err != nil {
			w.printf("%s: %v", n.id, err)
		}
	case "suspect":
		n.c.Suspect(now, core.NodeID(args[2]))
	case "exit":
		w.exitNotice(args, n)
	case "request":
		seq, body := uint64(1), []byte(args[2])
		if len(args) > 3 {
			seq = uint64(args[3][0] - '0')
		}
		if args[2] == "-" {
			body = nil
		}
		if err := n.c.RequestRegister(now, seq, body); err != nil {
			w.printf("%s: %v", n.id, err)
		}
	case "round":
		if seq, err := n.c.RequestRound(now); err != nil {
			w.printf("%s: %v", n.id, err)
		} else {
			w.printf("%s asks round %d", n.id, seq)
		}
	}
	w.drain(n)
}

// exitNotice delivers an exit notice.
func (w *testCluster) exitNotice(args []string, dst *testNode) {
	w.t.Helper()
	src := w.node(args, args[2])
	d := core.ExitNotice{ID: src.id, Inc: src.hs.Inc, Boot: src.hs.Boot, Session: src.opt.Session}
	for _, a := range args[3:] {
		name, val, _ := strings.Cut(a, "=")
		v, err := strconv.ParseUint(val, 10, 64)
		if err != nil {
			w.fatal(args, err)
		}
		switch name {
		case "boot":
			d.Boot = v
		case "session":
			d.Session = v
		case "inc":
			d.Inc[0] = byte(v)
		default:
			w.fatal(args, "no field "+name)
		}
	}
	m := core.Message{Type: core.MsgExitNotice, Header: core.Header{From: d.ID, To: dst.id}, ExitNotice: &d}
	if dst.id == d.ID {
		m.From = "supervisor"
	}
	if err := dst.c.Step(dst.clock(w.now), m); err != nil {
		w.printf("%s: %v", dst.id, err)
	}
}

// forge delivers a forged message.
func (w *testCluster) forge(args []string) {
	w.t.Helper()
	from, to, _ := strings.Cut(args[1], "->")
	src, dst := w.node(args, from), w.node(args, to)
	m := core.Message{Header: core.Header{
		ClusterID: src.hs.ClusterID, From: src.id, To: dst.id, Inc: src.hs.Inc, Boot: src.hs.Boot,
		Session: src.opt.Session, Term: src.hs.Term,
	}}
	for typ := core.MsgPreVote; typ <= core.MsgBootPromise; typ++ {
		if typ.String() == args[2] {
			m.Type = typ
		}
	}
	for _, a := range args[3:] {
		name, val, _ := strings.Cut(a, "=")
		v, err := strconv.ParseUint(val, 10, 64)
		if err != nil {
			w.fatal(args, err)
		}
		switch name {
		case "boot":
			m.Boot = v
		case "session":
			m.Session = v
		case "term":
			m.Term = core.Term(v)
		case "next":
			m.NextTerm = core.Term(v)
		case "transfer":
			m.TransferOf = core.Term(v)
		case "cluster":
			m.ClusterID[0] = byte(v)
		case "inc":
			m.Inc[0] = byte(v)
		case "cterm":
			m.Cfg = &core.Configuration{
				Version: core.ConfigVersion{CTerm: core.Term(v), Ver: 1},
				Members: src.hs.Cfg.Members,
			}
		default:
			w.fatal(args, "no field "+name)
		}
	}
	if m.Type == core.MsgVote && m.Cfg == nil {
		m.Cfg = &src.hs.Cfg
	}
	if err := dst.c.Step(dst.clock(w.now), m); err != nil {
		if !errors.Is(err, core.ErrDropped) {
			w.fatal(args, err)
		}
		w.printf("%s: %v", dst.id, err)
	}
	w.drain(dst)
}

func (w *testCluster) ask(args []string) {
	w.t.Helper()
	for _, n := range w.nodes {
		if len(args) > 1 && string(n.id) != args[1] {
			continue
		}
		switch {
		case n.c == nil:
			w.printf("%s is down", n.id)
		case args[0] == "lease":
			l := n.c.Status().Lease
			w.printf("%s lease of term %d: %v left", n.id, l.Term, l.Left(n.clock(w.now)))
		case args[0] == "backoff":
			w.printf("%s has failed %d times", n.id, n.c.Status().Backoff)
		default:
			s := n.c.Status()
			leader := s.Leader
			if leader == "" {
				leader = "-"
			}
			extra := ""
			if s.TakingOver {
				extra = " taking over"
			}
			if s.Transferring {
				extra += " transferring"
			}
			if n.opt.Membership != nil {
				extra += fmt.Sprintf(" voters %v", s.Cfg.Voters())
			}
			w.printf("%s %v term %d vote %v leader %s cfg %s%s", n.id, s.Role, s.Term, s.Vote, leader,
				key(s.Cfg.Version), extra)
		}
	}
}
