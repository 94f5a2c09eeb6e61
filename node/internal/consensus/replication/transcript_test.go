package replication_test

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest/transcript"
)

var update = flag.Bool("update", false, "rewrite the transcripts in testdata")

// TestTranscripts runs the commands of each testdata/*.txt and compares the output of the chains. A line that begins at
// the margin is a command, an indented line is output, and # begins a comment. A block is named height@term of its
// header, with ! when its state root is wrong. Messages of the election layer arrive at once and are not printed. Those
// of the chain layer wait for "deliver".
//
//	cluster 3 [window 2] [keep 4]   creates a cluster; window: uncommitted blocks, keep: blocks in memory
//	elect 1               time passes for node 1 alone until it leads, for at most 2s
//	propose 1 [3]         proposes this number of blocks
//	deliver [Prop 1->2]   delivers all messages and their consequences; with arguments only messages of these types or
//	                      connections, without consequences. "drop" loses messages instead
//	tick 40ms [1 2]       time passes for these nodes; "run" also delivers
//	cut 1 | 1-3 | 1->3    cuts a node, a connection or one direction; "heal" restores all, "link 1-2" reconnects
//	hold 2 fsync          fsync, exec or fetch wait for the script from now on; "release 2 fsync" ends this
//	fsync 2               makes all queued writes durable
//	exec 2 [ok|bad]       reports one result of an execution
//	answer 2 | fail 2     ends a fetch
//	switch after 3        higher blocks have version 2; "outdate 2": node 2 lacks the code for it;
//	                      "update 2": node 2 gets that code
//	damage 2 | repair 2   the executor computes wrong state roots, or correct ones again
//	crash 2 | restart 2   a crash loses the writes that are not durable
//	lose 2 3              the block at height 3 becomes unreadable
//	transfer 1 2          transfers leadership
//	prune 1 3             deletes the blocks below height 3
//	install 3 5@1 by 1    node 3 has fetched the state of this block, with a certificate of term 1
//	pause 3 on|off        node 3 is fetching a snapshot
//	send 3->2 Committed 1@1 by 1     sends a forged message; also Ack, Nack and Prop, in the sender's term
//	state [1] | chain [1]            prints a node, or its durable chain with the term of each certificate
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

func (w *testCluster) fatal(args []string, reason string) {
	w.t.Helper()
	w.t.Fatalf("%s: %s", strings.Join(args, " "), reason)
}

// count returns the number that follows word in args, or the default value if word is absent.
func (w *testCluster) count(args []string, word string, or int) int {
	w.t.Helper()
	i := slices.Index(args, word)
	if i < 0 {
		return or
	}
	n, err := strconv.Atoi(args[i+1])
	if err != nil {
		w.fatal(args, err.Error())
	}
	return n
}

func (w *testCluster) command(args []string) {
	w.t.Helper()
	switch args[0] {
	case "cluster":
		w.create(w.count(args, "cluster", 0), w.count(args, "window", 8), w.count(args, "keep", 0))
	case "deliver":
		w.deliver(args[1:])
	case "drop":
		w.net = slices.DeleteFunc(w.net, func(m replication.Message) bool { return wanted(m, args[1:]) })
	case "tick", "run":
		w.pass(args)
	case "switch":
		w.last = block.Height(w.count(args, "after", 0))
	case "cut", "heal", "link":
		w.links(args)
	case "send":
		w.forge(args)
	case "state", "chain":
		for _, n := range w.nodes {
			if len(args) == 1 || string(n.id) == args[1] {
				w.print(n, args[0])
			}
		}
	default:
		n := w.node(args[1])
		if n == nil {
			w.fatal(args, "no such node")
		}
		w.act(n, args)
	}
}

func (w *testCluster) act(n *testNode, args []string) {
	w.t.Helper()
	arg := ""
	if len(args) > 2 {
		arg = args[2]
	}
	switch args[0] {
	case "elect":
		for range 200 {
			w.now += 10 * time.Millisecond
			n.step(func(now core.Instant) { n.el.Tick(now) })
			if n.el.Status().Role == core.RoleLeader {
				return
			}
		}
		w.printf("%s is not elected", n.id)
	case "propose":
		count := 1
		if arg != "" {
			count = w.count(args, args[1], 1)
		}
		for range count {
			w.propose(n)
		}
	case "hold":
		n.hold[arg] = true
	case "release":
		delete(n.hold, arg)
		n.step(func(core.Instant) {})
	case "fsync":
		n.step(func(core.Instant) { n.fsync() })
	case "exec":
		if len(n.execs) == 0 {
			w.fatal(args, "no execution is waiting")
		}
		n.step(func(core.Instant) { n.execute(arg) })
	case "answer", "fail":
		if len(n.fetches) == 0 {
			w.fatal(args, "no fetch is running")
		}
		n.step(func(core.Instant) { n.serveFetch(args[0] == "fail") })
	case "damage", "repair":
		n.corrupted = args[0] == "damage"
	case "outdate", "update":
		n.old = args[0] == "outdate"
	case "crash":
		w.printf("%s is down, %d writes are lost", n.id, len(n.queue))
		n.el, n.ch, n.queue = nil, nil, nil
	case "lose":
		h, err := strconv.Atoi(arg)
		if err != nil || n.el != nil || h <= int(n.commit.Ref.Height) || h >= len(n.chain) {
			w.fatal(args, "a node that is down, and a block above its commit")
		}
		n.loseBlock(h)
	case "prune":
		for h := 1; h < w.count(args, args[1], 0); h++ {
			n.chain[h] = stored{}
		}
	case "pause":
		n.step(func(now core.Instant) { n.ch.PauseFetch(now, arg == "on") })
	case "install":
		ref, ok := w.ref(arg)
		if !ok {
			w.fatal(args, "no such block")
		}
		n.step(func(now core.Instant) {
			if err := n.ch.InstallSnapshot(now, w.blocks[ref.Hash], core.Term(w.count(args, "by", 0)),
				nil); err != nil {
				w.printf("%s installs nothing: %s", n.id, w.words(err.Error()))
				return
			}
			n.known = map[block.Hash]bool{ref.Hash: true}
			n.execs = nil
			n.el.Process(now)
		})
	case "restart":
		n.start()
		n.step(func(core.Instant) {})
	case "transfer":
		n.step(func(now core.Instant) {
			if err := n.el.Transfer(now, core.NodeID(arg)); err != nil {
				w.printf("%v", err)
			}
		})
	default:
		w.fatal(args, "unknown command")
	}
}

// loseBlock makes the block at h unreadable. The chain then ends below it, but the later blocks remain readable.
func (n *testNode) loseBlock(h int) {
	n.promised = &replication.Position{SyncedTerm: n.synced, Tip: n.tip()}
	for _, s := range n.chain[h+1:] {
		n.blocksAboveTip = append(n.blocksAboveTip, s.blk)
	}
	n.chain = n.chain[:h:h]
}

func (w *testCluster) propose(n *testNode) {
	tip := n.ch.Tip()
	h := block.Header{
		ChainID: "test", Height: tip.Height + 1, Parent: tip.Hash, Term: uint64(n.el.Status().Term),
		Proposer: string(n.id),
	}
	if n.corrupted {
		h.StateRoot[0] = 1
	}
	if w.last > 0 && h.Height > w.last {
		h.ChainVersion = "2"
	}
	b := block.New(h, nil)
	w.blocks[b.Hash()] = b
	n.known[b.Hash()] = true
	n.step(func(now core.Instant) {
		if err := n.ch.Propose(now, b); err != nil {
			w.printf("%s: %v", n.id, err)
		}
		n.el.Process(now)
	})
}

func wanted(m replication.Message, which []string) bool {
	return len(which) == 0 || slices.Contains(which, m.Type.String()) || slices.Contains(which, link(m))
}

func (w *testCluster) deliver(which []string) {
	var kept []replication.Message
	for len(w.net) > 0 {
		left := w.net
		w.net = nil
		for _, m := range left {
			if !wanted(m, which) {
				kept = append(kept, m)
				continue
			}
			to := w.node(string(m.To))
			if to.el == nil || w.cuts[link(m)] {
				w.printf("lost: %s", w.show(m))
				continue
			}
			w.printf("> %s", w.show(m))
			to.step(func(now core.Instant) { replication.Deliver(now, to.el, to.ch, m) })
		}
		if len(which) > 0 {
			break
		}
	}
	w.net = append(kept, w.net...)
}

func (w *testCluster) pass(args []string) {
	w.t.Helper()
	d, err := time.ParseDuration(args[1])
	if err != nil {
		w.fatal(args, err.Error())
	}
	for end := w.now + d; w.now < end; {
		w.now += min(10*time.Millisecond, end-w.now)
		for _, n := range w.nodes {
			if len(args) == 2 || slices.Contains(args[2:], string(n.id)) {
				n.step(func(now core.Instant) { n.el.Tick(now) })
			}
		}
		if args[0] == "run" {
			w.deliver(nil)
		}
	}
}

func (w *testCluster) links(args []string) {
	w.t.Helper()
	if args[0] == "heal" {
		w.cuts = map[string]bool{}
		return
	}
	what := args[1]
	a, b, both := strings.Cut(what, "-")
	switch {
	case args[0] == "link":
		for _, p := range [][2]string{{a, b}, {b, a}} {
			n := w.node(p[0])
			n.step(func(now core.Instant) {
				n.ch.PeerUp(now, core.NodeID(p[1]))
				n.el.Process(now)
			})
		}
	case strings.Contains(what, "->"):
		w.cuts[what] = true
	case both:
		w.cuts[a+"->"+b], w.cuts[b+"->"+a] = true, true
	default:
		for _, n := range w.nodes {
			w.cuts[what+"->"+string(n.id)], w.cuts[string(n.id)+"->"+what] = true, true
		}
	}
}

// forge sends a message that the script specifies, such as "send 3->2 Committed 1@1 by 1".
func (w *testCluster) forge(args []string) {
	w.t.Helper()
	from, to, _ := strings.Cut(args[1], "->")
	n := w.node(from)
	ref, ok := w.ref(args[3])
	if !ok {
		w.fatal(args, "no such block")
	}
	m := replication.Message{Header: n.el.Header(core.NodeID(to)), Ref: ref}
	switch args[2] {
	case "Committed":
		m.Type, m.CTerm = replication.MsgCommitted, core.Term(w.count(args, "by", 0))
	case "Ack":
		m.Type = replication.MsgAck
	case "Nack":
		m.Type = replication.MsgNack
	case "Prop":
		m.Type, m.Block = replication.MsgProp, w.blocks[ref.Hash]
	default:
		w.fatal(args, "unknown message")
	}
	if slices.Contains(args, "stranger") {
		m.ClusterID[0] ^= 1
	}
	w.post(m)
}

func (w *testCluster) print(n *testNode, what string) {
	if what == "chain" {
		var out []string
		for h, s := range n.chain[1:] {
			if s.blk == nil {
				continue
			}
			if h > 0 && len(out) == 0 {
				out = append(out, "...")
			}
			out = append(out, fmt.Sprintf("%s(%d)", w.name(s.blk.Hash()), s.cterm))
		}
		w.printf("%s holds [%s] synced %d commit %s", n.id, strings.Join(out, " "), n.synced, w.name(n.commit.Ref.Hash))
		return
	}
	if n.el == nil {
		w.printf("%s is down", n.id)
		return
	}
	s, d := n.el.Status(), n.ch.DurablePosition()
	extra := ""
	if s.TakingOver {
		extra = ", taking over"
	}
	if r := n.ch.PromisedPosition(); r != nil {
		extra += fmt.Sprintf(", promised position %s synced %d", w.name(r.Tip.Hash), r.SyncedTerm)
	}
	if take, ok := n.ch.TakeoverBlock(); ok {
		extra += ", takeover at " + w.name(take.Hash)
	}
	w.printf("%s %v of term %d: tip %s, durable %s synced %d, commit %s%s", n.id, s.Role, s.Term, w.name(n.ch.Tip().Hash),
		w.name(d.Tip.Hash), d.SyncedTerm, w.name(n.ch.Commit().Hash), extra)
}
