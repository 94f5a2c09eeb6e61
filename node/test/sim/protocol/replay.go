package protocol

import (
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// Coverage counts the replayed events by kind. If a trace has no events of some kind, the checks that depend on that
// kind have tested nothing.
type Coverage map[trace.Kind]int

// Replay feeds the merged trace of a cluster of real processes (see [trace.Merge]) to the checker. It returns an error
// only if the trace is malformed; violations are reported by the checker.
func Replay(c *Checker, events []trace.Event) (Coverage, error) {
	r := &replay{
		c: c, nodes: map[core.NodeID]*replayedNode{}, last: map[run]int64{}, restored: map[core.NodeID]bool{},
		latest: map[core.Inc]*replayedNode{}, count: Coverage{},
	}
	for i := range events {
		e := &events[i]
		r.last[runOf(e)] = e.At
	}
	for i := range events {
		r.count[events[i].Kind]++
		if err := r.event(&events[i]); err != nil {
			return r.count, fmt.Errorf("%s, line of %d ns: %w", events[i].Node, events[i].At, err)
		}
	}
	return r.count, nil
}

// run identifies one process. The incarnation is part of the key because a node with a new disk restarts its boot
// count from 1.
type run struct {
	node core.NodeID
	inc  core.Inc
	boot uint64
}

func runOf(e *trace.Event) run {
	r := run{node: e.Node, boot: e.Boot}
	if e.Inc != nil {
		r.inc = core.Inc(*e.Inc)
	}
	return r
}

type replay struct {
	c     *Checker
	nodes map[core.NodeID]*replayedNode
	// latest maps each incarnation to its latest process. We track this separately from nodes because a leader may
	// count an acknowledgement after its sender has restarted with an empty disk, as a new incarnation.
	latest map[core.Inc]*replayedNode
	last   map[run]int64 // time of each process's last event
	// restored is the set of nodes whose data directory may be a stale copy.
	restored map[core.NodeID]bool
	count    Coverage
}

// replayedNode is the state of one node according to its trace.
type replayedNode struct {
	run            run
	inc            core.Inc
	cfgs           [2]core.Configuration // the latest configuration and its predecessor
	durable        replication.Ref
	queued         replication.Position // position after all queued writes
	beforeTakeover replication.Position // queued position before the takeover's record
	writes         []queuedWrite
	term           core.Term // term in the latest hard state
	won            core.Term // latest term that this process has won
	leaseTerm      core.Term
	until          int64
	// early holds certificates that are checked after the takeover. With a single voter, the takeover and the first
	// certificate happen in the same step, and the certificate is traced first.
	early []replication.CommitRecord
}

type queuedWrite struct {
	seq uint64
	tip replication.Ref // the tip after the write
}

func (r *replay) event(e *trace.Event) error {
	c := r.c
	switch e.Kind {
	case trace.KindStart:
		return r.start(e)
	case trace.KindRestored:
		r.restored[e.Node] = true
		return nil
	default:
	}
	n := r.nodes[e.Node]
	if n == nil {
		return fmt.Errorf("%w: a line before any start", trace.ErrMalformed)
	}
	ref := e.Ref.Ref()
	switch e.Kind {
	case trace.KindHardState:
		return r.hard(n, e)
	case trace.KindSend:
		return r.send(n, e)
	case trace.KindElected:
		n.elected(c, e)
	case trace.KindBlock:
		b, err := block.Decode(e.Body)
		if err != nil {
			return fmt.Errorf("%w: %w", trace.ErrMalformed, err)
		}
		c.Block(b)
	case trace.KindWrite:
		r.write(n, e)
	case trace.KindDurable:
		for len(n.writes) > 0 && n.writes[0].seq <= e.Seq {
			n.durable = n.writes[0].tip
			n.writes = n.writes[1:]
		}
	case trace.KindProp:
		b := c.blocks[ref.Hash]
		if b == nil {
			c.fail("I6: %s proposes %v, which nobody built", e.Node, ref)
			return nil
		}
		c.Chain(replication.Message{Type: replication.MsgProp, Header: n.header(e), Block: b})
	case trace.KindAck:
		c.Chain(replication.Message{Type: replication.MsgAck, Header: n.header(e), Ref: ref})
	case trace.KindTakeover:
		c.Takeover(e.Node, e.Term, ref, n.beforeTakeover)
		for _, rec := range n.early {
			c.Certified(e.Node, rec)
		}
		n.early = nil
	case trace.KindCommitted:
		r.committed(n, e)
	case trace.KindCommit:
		c.CommitOf(e.Node, n.inc, ref)
	case trace.KindSigned:
		r.signed(n, e)
	case trace.KindLease:
		r.leaseOf(n, e)
	case trace.KindAlarm:
		c.alarm(e.Node, e.Text)
	case trace.KindStart, trace.KindRestored:
	default:
		return fmt.Errorf("%w: kind %q", trace.ErrMalformed, e.Kind)
	}
	return nil
}

func (r *replay) start(e *trace.Event) error {
	hs, err := e.HardState()
	if err != nil {
		return err
	}
	if e.Synced == nil {
		return fmt.Errorf("%w: a start without a chain", trace.ErrMalformed)
	}
	rep := replication.Position{SyncedTerm: *e.Synced, Tip: e.Ref.Ref()}
	switch {
	case !r.restored[e.Node]:
	case hs.Cfg.Version.Ver == 0 && r.replaced(hs):
		// A copy taken before the node joined is equivalent to an empty directory, and joins the same way (R26.10).
		r.c.Forget(hs.Inc)
	case r.c.hasReportedMore(hs, rep):
		r.c.election.OnRestore(hs.Inc)
	}
	r.c.election.OnStart(hs)
	r.c.Started(hs.ID, hs.Inc, rep, e.Commit.Ref())
	r.nodes[e.Node] = &replayedNode{
		run: runOf(e), inc: hs.Inc, cfgs: [2]core.Configuration{hs.Cfg, hs.Cfg}, durable: rep.Tip, queued: rep,
		term: hs.Term,
	}
	r.latest[hs.Inc] = r.nodes[e.Node]
	return nil
}

// replaced reports whether the node's previous process saw a configuration in which the node has a different
// incarnation than in hs.
func (r *replay) replaced(hs core.HardState) bool {
	last := r.nodes[hs.ID]
	if last == nil {
		return false
	}
	member, known := last.cfgs[0].Member(hs.ID)
	return known && member.Inc != hs.Inc
}

func (r *replay) hard(n *replayedNode, e *trace.Event) error {
	hs, err := e.HardState()
	if err != nil {
		return err
	}
	if hs.Cfg.Version != n.cfgs[0].Version {
		n.cfgs = [2]core.Configuration{hs.Cfg, n.cfgs[0]}
	}
	n.term = hs.Term
	r.c.election.OnWrite(hs)
	return nil
}

// signed checks that a signature comes from a process that won its current term. Leadership does not survive a
// restart, even if the term stays the same (R9).
func (r *replay) signed(n *replayedNode, e *trace.Event) {
	if n.won == 0 || n.won != n.term {
		r.c.fail("I21: %s signs %v in term %d, which this process has not won", e.Node, e.Ref.Ref(), n.term)
	}
	r.c.Signed(e.Node, n.won, e.Ref.Ref())
}

func (r *replayedNode) header(e *trace.Event) core.Header {
	return core.Header{From: r.run.node, To: e.To, Inc: r.inc, Boot: r.run.boot, Term: e.Term}
}

// electionTypes are the message types that the checker distinguishes. For all other messages, only the term matters.
var electionTypes = [...]core.MessageType{core.MsgVote, core.MsgVoteResp}

func (r *replay) send(n *replayedNode, e *trace.Event) error {
	m := core.Message{Header: n.header(e), OK: e.OK}
	for _, t := range electionTypes {
		if t.String() == e.Type {
			m.Type = t
		}
	}
	if m.Type == core.MsgVoteResp && e.OK {
		if e.Position == nil {
			r.c.fail("I4: vote of %s in term %d without a report", e.Node, e.Term)
			return nil
		}
		m.Attachment = replication.EncodePosition(e.Position.Position())
	}
	r.c.election.OnSend(m)
	r.c.Election(&m)
	return nil
}

func (r *replayedNode) elected(c *Checker, e *trace.Event) {
	reports := make([]core.Report, len(e.Positions))
	for i, rep := range e.Positions {
		reports[i] = core.Report{From: rep.From, Attachment: replication.EncodePosition(rep.Position())}
	}
	r.won = e.Term
	c.Elected(r.run.node, e.Term, reports)
}

func (r *replay) write(n *replayedNode, e *trace.Event) {
	if e.Commit != nil {
		rec := replication.CommitRecord{Ref: e.Commit.Ref(), CTerm: e.CTerm, From: e.From}
		_, done := r.c.takeovers[e.CTerm]
		if !done && r.c.election.Leader(e.CTerm) == e.Node && len(n.cfgs[0].Voters()) == 1 {
			n.early = append(n.early, rec)
		} else {
			r.c.Certified(n.run.node, rec)
		}
	}
	if e.Synced != nil {
		if e.Lead {
			n.beforeTakeover = n.queued
		}
		n.queued.SyncedTerm = *e.Synced
	}
	if e.Cut != nil {
		if at, ok := r.c.at(n.queued.Tip, *e.Cut); ok {
			n.queued.Tip = at
		}
	}
	if e.Install != nil {
		n.queued.Tip = e.Install.Ref()
	}
	term := n.queued.SyncedTerm
	if e.Synced == nil && r.c.election.Leader(term) == e.Node && len(n.cfgs[0].Voters()) == 1 {
		// Infer the proposals from the write, because a single voter may have no peer to send them to.
		for _, b := range e.Append {
			r.c.proposed[termHeight{term, b.Ref().Height}] = b.Ref().Hash
		}
	}
	if k := len(e.Append); k > 0 {
		n.queued.Tip = e.Append[k-1].Ref()
	}
	n.writes = append(n.writes, queuedWrite{e.Seq, n.queued.Tip})
}

// committed checks a commit event. The first node to report a commit must be the leader that counted the
// acknowledgements, and a majority of its configuration must have the block on disk at that moment. During a
// configuration change, a majority of either configuration is enough.
//
// Later reports are not checked this way, because members and disks may since have been replaced. From then on, the
// block is preserved by the reconfiguration rule (R14) and by takeovers (I9).
func (r *replay) committed(n *replayedNode, e *trace.Event) {
	ref := e.Ref.Ref()
	if ref.Height > r.c.Decided() {
		if who := r.c.election.Leader(e.Term); who != n.run.node {
			r.c.fail("I10: %s takes %v for committed before %q, the leader of term %d, counted it", n.run.node, ref,
				who, e.Term)
		}
		holders := 0
		voters := 0
		for _, cfg := range n.cfgs {
			h, v := r.holders(cfg, ref)
			if voters == 0 || h*voters > holders*v {
				holders = h
				voters = v
			}
		}
		r.c.Durable(n.run.node, ref, holders, voters)
	}
	r.c.Committed(n.run.node, ref, e.Term)
}

func (r *replay) holders(cfg core.Configuration, ref replication.Ref) (holders, voters int) {
	for _, m := range cfg.Members {
		if !m.Voter {
			continue
		}
		voters++
		if o := r.latest[m.Inc]; o != nil {
			if at, ok := r.c.at(o.durable, ref.Height); ok && at == ref {
				holders++
			}
		}
	}
	return holders, voters
}

// leaseOf checks that the leases of two nodes never overlap (I15). A lease is considered to end no later than its
// process's last event.
func (r *replay) leaseOf(n *replayedNode, e *trace.Event) {
	n.leaseTerm = e.Term
	n.until = min(e.At+e.Left, r.last[n.run])
	if e.Left == 0 {
		n.until = 0
		return
	}
	for _, o := range r.nodes {
		if o != n && o.until > e.At {
			r.c.election.Leases(
				raftifytest.Lease{ID: o.run.node, Term: o.leaseTerm, Left: time.Duration(o.until - e.At)},
				raftifytest.Lease{ID: n.run.node, Term: e.Term, Left: time.Duration(e.Left)})
		}
	}
}
