package replication_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// testCluster is the simulated cluster that the transcript commands operate on. It uses real cores, with disks and
// executors that the script controls.
type testCluster struct {
	t      *testing.T
	out    bytes.Buffer
	now    time.Duration
	nodes  []*testNode
	net    []replication.Message // undelivered messages of the chain layer
	elect  []core.Message        // messages of the election layer, delivered at once and not printed
	cuts   map[string]bool
	blocks map[block.Hash]*block.Block
	last   block.Height // the last block of version 1, or 0 if there is no upgrade
}

// record is one queued write of a node.
type record struct {
	hs  *core.HardState
	seq uint64
	w   *replication.Write
}

type stored struct {
	blk   *block.Block
	cterm core.Term
}

// testNode is a simulated node. The first group of fields survives a crash, and the second does not.
type testNode struct {
	w              *testCluster
	id             core.NodeID
	hs             core.HardState
	chain          []stored // by height; pruned heights have no block
	synced         core.Term
	commit         replication.CommitRecord
	boots          uint64
	promised       *replication.Position // promised position after disk corruption
	blocksAboveTip []*block.Block

	el        *core.Core
	ch        *replication.Chain
	queue     []record
	execs     []*block.Block
	fetches   []replication.Fetch
	known     map[block.Hash]bool // blocks whose state is known
	hold      map[string]bool     // fsync, exec and fetch that wait for the script
	corrupted bool                // the executor computes wrong state roots
	old       bool                // the binary has no code for blocks of version 2
	window    int
	keep      int
}

// HashAt implements [replication.Reader].
func (n *testNode) HashAt(h block.Height) (block.Hash, bool) {
	if int(h) >= len(n.chain) || n.chain[h].blk == nil {
		return block.Hash{}, false
	}
	return n.chain[h].blk.Hash(), true
}

func (w *testCluster) printf(format string, args ...any) {
	fmt.Fprintf(&w.out, "  "+format+"\n", args...)
}

// instant returns the time, which is the same on all nodes.
func (w *testCluster) instant() core.Instant {
	return core.Instant{Mono: int64(w.now), Boot: int64(w.now), Real: int64(w.now)}
}

// name returns the name of a block: height@term of its header, with ! if its state root is wrong.
func (w *testCluster) name(h block.Hash) string {
	b := w.blocks[h]
	switch {
	case h.IsZero():
		return "-"
	case b == nil:
		return fmt.Sprintf("%x", h[:4])
	case b.Header.Height == 0:
		return "0"
	}
	return fmt.Sprintf("%d@%d%s", b.Header.Height, b.Header.Term, strings.Repeat("!", int(b.Header.StateRoot[0])))
}

func (w *testCluster) names(bs []*block.Block) string {
	var out []string
	for _, b := range bs {
		out = append(out, w.name(b.Hash()))
	}
	return strings.Join(out, " ")
}

// words replaces the block hashes in s with block names.
func (w *testCluster) words(s string) string {
	for h, b := range w.blocks {
		s = strings.ReplaceAll(s, replication.Ref{Height: b.Header.Height, Hash: h}.String(), w.name(h))
	}
	return s
}

func (w *testCluster) ref(name string) (replication.Ref, bool) {
	for h, b := range w.blocks {
		if w.name(h) == name {
			return replication.Ref{Height: b.Header.Height, Hash: h}, true
		}
	}
	return replication.Ref{}, false
}

func (w *testCluster) create(count, window, keep int) {
	zero := block.New(block.Header{ChainID: "test"}, nil)
	*w = testCluster{
		t: w.t, out: w.out, cuts: map[string]bool{}, blocks: map[block.Hash]*block.Block{zero.Hash(): zero},
	}
	var ms []core.Member
	for i := range count {
		id := core.NodeID(strconv.Itoa(i + 1))
		ms = append(ms, core.Member{ID: id, Inc: core.Inc{byte(i + 1)}, Addr: string(id), Voter: true})
	}
	cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, ms)
	for _, m := range ms {
		n := &testNode{
			w: w, id: m.ID, chain: []stored{{blk: zero}}, window: window, keep: keep,
			hold: map[string]bool{},
		}
		n.hs = core.HardState{
			ClusterID: cfg.Hash(), ID: m.ID, Inc: m.Inc, Vote: core.Vote{Kind: core.VoteNone},
			Cfg: cfg,
		}
		n.commit.Ref.Hash = zero.Hash()
		w.nodes = append(w.nodes, n)
		n.start()
	}
}

func (n *testNode) tip() replication.Ref {
	b := n.chain[len(n.chain)-1].blk
	return replication.Ref{Height: b.Header.Height, Hash: b.Hash()}
}

func (n *testNode) start() {
	w := n.w
	n.boots++
	n.hs.Boot = n.boots
	var err error
	n.ch, err = replication.New(replication.Options{
		ID: n.id, Inc: n.hs.Inc, Reader: n, Synced: n.synced, Tip: n.tip(), Commit: n.commit,
		PromisedPosition: n.promised, BlocksAboveTip: n.blocksAboveTip,
		MinElection: core.DefaultTiming(1).MinElection, MaxInflight: n.window, KeepEntries: n.keep,
		CodeAfter: n.codeAfter, Now: w.instant(),
	})
	if err != nil {
		w.t.Fatal(err)
	}
	n.el, err = core.New(core.Options{
		State: n.hs, Session: n.boots, Addr: string(n.id), Timing: core.DefaultTiming(1), Hook: n.ch, Now: w.instant(),
		Rand: func(int64) int64 { return int64(len(n.id)) },
	})
	if err != nil {
		w.t.Fatal(err)
	}
	n.queue, n.execs, n.fetches, n.known = nil, nil, nil, map[block.Hash]bool{}
	for _, s := range n.chain {
		if s.blk != nil {
			n.known[s.blk.Hash()] = true
		}
	}
	n.ch.Observe(w.instant(), n.el.Status())
}

// step calls fn on a node and carries out the resulting actions.
func (n *testNode) step(fn func(now core.Instant)) {
	if n.el == nil {
		return
	}
	fn(n.w.instant())
	n.drain()
	n.w.elections()
}

// elections delivers the messages of the election layer.
func (w *testCluster) elections() {
	for len(w.elect) > 0 {
		m := w.elect[0]
		w.elect = w.elect[1:]
		to := w.node(string(m.To))
		if to == nil || to.el == nil || w.cuts[string(m.From)+"->"+string(m.To)] {
			continue
		}
		_ = to.el.Step(w.instant(), m) // an error only means that the message was ignored
		to.drain()
	}
}

// drain prints and carries out the actions of a node, in the order of the real driver.
func (n *testNode) drain() {
	w := n.w
	for n.el.HasReady() || n.ch.HasReady() {
		rd := n.el.Ready()
		if rd.HardState != nil {
			n.queue = append(n.queue, record{hs: rd.HardState, seq: rd.Seq})
		}
		for _, e := range rd.Events {
			switch e.Kind {
			case core.EventLeading:
				w.printf("%s leads term %d", n.id, e.Term)
			case core.EventStepDown:
				w.printf("%s steps down (%s)", n.id, w.words(e.Detail))
			default:
			}
		}
		cr := n.ch.Ready()
		for i := range cr.Writes {
			w.printf("%s writes %s", n.id, w.describe(&cr.Writes[i]))
			n.queue = append(n.queue, record{seq: cr.Writes[i].Seq, w: &cr.Writes[i]})
		}
		w.elect = append(w.elect, rd.Messages...)
		for i := range cr.Messages {
			m := cr.Messages[i]
			if !n.ch.FillHeader(n.el.Header(m.To), &m) {
				w.printf("%s drops %v of term %d", n.id, m.Type, m.Term)
				continue
			}
			w.post(m)
		}
		for _, x := range cr.Execs {
			n.execs = append(n.execs, x.Block)
			if n.hold["exec"] {
				w.printf("%s executes %s", n.id, w.name(x.Block.Hash()))
			}
		}
		for _, f := range cr.Fetches {
			w.printf("%s fetches from %s the blocks from %d up to %s", n.id, f.Peer, f.From, w.name(f.To.Hash))
			n.fetches = append(n.fetches, f)
		}
		for _, e := range cr.Events {
			n.chainEvent(e)
		}
	}
	switch {
	case len(n.queue) > 0 && !n.hold["fsync"]:
		n.fsync()
	case len(n.execs) > 0 && !n.hold["exec"]:
		n.execute("")
	case len(n.fetches) > 0 && !n.hold["fetch"]:
		n.serveFetch(false)
	}
}

func (n *testNode) chainEvent(e replication.Event) {
	w := n.w
	switch e.Kind {
	case replication.EventCommitted:
		w.printf("%s: %s is committed by term %d", n.id, w.name(e.Ref.Hash), e.CTerm)
	case replication.EventRepaired:
		w.printf("%s has its promised position again: %s, synced %d", n.id, w.name(e.Ref.Hash), e.CTerm)
	case replication.EventAlarm:
		w.printf("%s ALARM %s", n.id, w.words(e.Detail))
	case replication.EventTip:
		w.printf("%s can build on %s", n.id, w.name(e.Ref.Hash))
	case replication.EventVoterChainSkipped:
		w.printf("%s takes over without %s, whose blocks do not arrive", n.id, w.name(e.Ref.Hash))
	case replication.EventPruned:
		w.printf("%s needs blocks that %s has pruned: its chain begins at %d", n.id, e.Peer, e.Ref.Height)
	case replication.EventTakeover:
		w.printf("%s completes the takeover of term %d at %s", n.id, e.CTerm, w.name(e.Ref.Hash))
	// These events are already visible in the printed write.
	case replication.EventAppended, replication.EventCut, replication.EventSynced, replication.EventNacked,
		replication.EventSnapshotInstalled, replication.EventNotReproduced:
	}
}

func (w *testCluster) post(m replication.Message) {
	lost := ""
	if w.cuts[link(m)] {
		lost = " (lost)"
	} else {
		w.net = append(w.net, m)
	}
	w.printf("%s%s", w.show(m), lost)
}

func link(m replication.Message) string { return string(m.From) + "->" + string(m.To) }

func (w *testCluster) show(m replication.Message) string {
	s := fmt.Sprintf("%s %v T%d %s", link(m), m.Type, m.Term, w.name(m.Ref.Hash))
	switch m.Type {
	case replication.MsgProp:
		if m.Commit != (replication.Ref{}) {
			s += " commit " + w.name(m.Commit.Hash)
		}
	case replication.MsgCommitted:
		s += fmt.Sprintf(" by term %d", m.CTerm)
	default:
	}
	if m.Resend {
		s += " resend"
	}
	if m.NoCode {
		s += " no code"
	}
	return s
}

func (w *testCluster) describe(r *replication.Write) string {
	var s []string
	if r.Cut != nil {
		s = append(s, fmt.Sprintf("cut above %d", *r.Cut))
	}
	if r.Install != nil {
		s = append(s, "install "+w.name(r.Install.Hash()))
	}
	if len(r.Append) > 0 {
		s = append(s, "append "+w.names(r.Append))
	}
	if r.Synced != nil {
		s = append(s, fmt.Sprintf("synced %d", *r.Synced))
	}
	if c := r.Commit; c != nil {
		s = append(s, fmt.Sprintf("commit %s, certificates of term %d from %d", w.name(c.Ref.Hash), c.CTerm, c.From))
	}
	if r.NoSync {
		s = append(s, "no fsync")
	}
	return strings.Join(s, ", ")
}

// apply makes one record durable.
func (n *testNode) apply(r record) {
	if r.hs != nil {
		n.hs = *r.hs
		return
	}
	if r.w.Cut != nil {
		n.chain = n.chain[:*r.w.Cut+1]
	}
	for _, b := range r.w.Append {
		if b.Header.Parent != n.tip().Hash {
			n.w.t.Errorf("node %s: %s is written on %s", n.id, n.w.name(b.Hash()), n.w.name(n.tip().Hash))
		}
		n.chain = append(n.chain, stored{blk: b})
	}
	if b := r.w.Install; b != nil {
		n.chain = append(n.chain[:1:1], make([]stored, b.Header.Height)...)
		n.chain[b.Header.Height].blk = b
	}
	if r.w.Synced != nil {
		n.synced = *r.w.Synced
	}
	if n.promised != nil && !(replication.Position{SyncedTerm: n.synced, Tip: n.tip()}).Less(*n.promised) {
		n.promised, n.blocksAboveTip = nil, nil
	}
	if c := r.w.Commit; c != nil {
		n.commit = *c
		for h := max(c.From, 1); h <= c.Ref.Height; h++ {
			n.chain[h].cterm = c.CTerm
		}
	}
}

// fsync makes all queued writes durable and reports them.
func (n *testNode) fsync() {
	batch := n.queue
	n.queue = nil
	for _, r := range batch {
		n.apply(r)
	}
	for _, r := range batch {
		now := n.w.instant()
		if r.hs != nil {
			n.el.Durable(now, r.seq)
		} else {
			n.ch.Durable(now, r.seq)
			n.el.Process(now)
		}
		n.drain()
	}
}

// execute reports the result for the first waiting block. want can force the result; otherwise the executor decides.
func (n *testNode) execute(want string) {
	w := n.w
	b := n.execs[0]
	n.execs = n.execs[1:]
	ok := (b.Header.StateRoot[0] == 1) == n.corrupted && want != "bad" || want == "ok"
	now := w.instant()
	switch {
	case !n.known[b.Header.Parent]:
		w.printf("%s lacks the parent's state to execute %s", n.id, w.name(b.Hash()))
		n.ch.NotExecuted(now, b.Hash())
	case n.old && b.Header.ChainVersion == "2":
		w.printf("%s has no code for %s", n.id, w.name(b.Hash()))
		n.ch.NotExecuted(now, b.Hash())
	default:
		if ok {
			n.known[b.Hash()] = true
		} else {
			w.printf("%s cannot reproduce the state root of %s", n.id, w.name(b.Hash()))
		}
		n.ch.Executed(now, b.Hash(), ok)
	}
	n.el.Process(now)
	n.drain()
}

// codeAfter implements [replication.Options.CodeAfter].
func (n *testNode) codeAfter(h block.Hash) (c replication.NextCode) {
	if b := n.w.blocks[h]; b != nil && n.known[h] && n.w.last > 0 && b.Header.Height >= n.w.last {
		return replication.NextCode{Missing: n.old, Since: n.w.last}
	}
	return c
}

var errUnreachable = errors.New("unreachable")

// serveFetch completes the pending fetch with the peer's blocks, or with an error if fail is set.
func (n *testNode) serveFetch(fail bool) {
	w := n.w
	f := n.fetches[0]
	n.fetches = n.fetches[1:]
	peer := w.node(string(f.Peer))
	there, back := string(n.id)+"->"+string(f.Peer), string(f.Peer)+"->"+string(n.id)
	var out []replication.CertifiedBlock
	var err error
	if fail || peer.el == nil || w.cuts[there] || w.cuts[back] {
		err = errUnreachable
		w.printf("%s gets no answer from %s", n.id, f.Peer)
	} else if base := peer.base(); f.From < base {
		err = &replication.PrunedError{Base: base}
		w.printf("%s learns that %s has pruned the blocks below %d", n.id, f.Peer, base)
	} else {
		var text []string
		for h := max(f.From, 1); int(h) < len(peer.chain); h++ {
			s := peer.chain[h]
			out = append(out, replication.CertifiedBlock{Block: s.blk, CTerm: s.cterm})
			text = append(text, fmt.Sprintf("%s(%d)", w.name(s.blk.Hash()), s.cterm))
			if s.blk.Hash() == f.To.Hash {
				break
			}
		}
		w.printf("%s gets [%s] from %s", n.id, strings.Join(text, " "), f.Peer)
	}
	now := w.instant()
	n.ch.Fetched(now, f.ID, out, err)
	n.el.Process(now)
	n.drain()
}

// base returns the first height of the node's gapless range of blocks.
func (n *testNode) base() block.Height {
	for h := len(n.chain) - 1; h > 0; h-- {
		if n.chain[h].blk == nil {
			return block.Height(h + 1)
		}
	}
	return 0
}

func (w *testCluster) node(id string) *testNode {
	i := slices.IndexFunc(w.nodes, func(n *testNode) bool { return string(n.id) == id })
	if i < 0 {
		return nil
	}
	return w.nodes[i]
}
