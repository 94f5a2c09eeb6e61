package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/consensus/trace"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Loop is the driver of the replication core, and its only user. It has no goroutine of its own. It runs in raftify's
// owner loop, the one goroutine that also steps the election core. After each step it carries out the actions of the
// replication core, and it posts their results back as later steps.
//
// One goroutine for both cores means that the term and the role cannot change between a check and the action that
// depends on it. With two, a node could vote in a new term while it acknowledges a block to the old leader, and the new
// leader would miss a committed block (R1).
//
// The zero Loop can be given to the parts that call it later. [Loop.Open] and [Loop.NewElection] complete it.
//
// afterStep and the methods that it calls run in the owner loop. They never wait, neither for I/O nor for another
// goroutine, because that would also stall the election.
type Loop struct {
	cfg      Config
	trace    *trace.Writer // nil records nothing
	election *driver.Node

	snapshotPending atomic.Bool // see SetSnapshotPending

	// Only the owner loop uses these fields.
	chain       *replication.Chain
	view        *replication.View // the last one that was published
	fetchPaused bool              // the core fetches no blocks, because a snapshot is on its way
}

// afterStep carries out the actions of the replication core. raftify calls it after each input, and has by then queued
// the hard state that the input caused. So the writes of both cores reach the disk in the order of their steps: a vote
// is never durable before an earlier block, and a block never before its term (R1).
func (l *Loop) afterStep(now core.Instant, c *core.Core) {
	// The election core does not interpret the register, so it gets the operator's pause from here.
	c.SetPaused(PausedUntil(c.Status().Cfg) > now.Real/int64(time.Millisecond))
	l.pauseFetching(now, c)
	if l.view.Role != core.RoleLeader && l.cfg.Peers.MessageArriving(l.view.Leader) {
		l.chain.ProposalArriving(now)
	}
	for l.chain.HasReady() {
		r := l.chain.Ready()
		l.traceChain(c, &r)
		for _, w := range r.Writes {
			l.write(w)
		}
		// The view comes first, because the handlers of the events read it.
		l.publish(c)
		// The events come before the messages: a commit is signed here, and its message carries the signature.
		for _, e := range r.Events {
			l.event(e)
		}
		l.send(c, r.Messages)
		for _, x := range r.Execs {
			l.cfg.Executor.Execute(x.Block)
		}
		for _, f := range r.Fetches {
			l.fetch(f)
		}
	}
	l.publish(c)
	l.traceStep(now, c)
}

// write queues one atomic change of the chain in the store. When the change is durable, a later step reports that to
// the core, which only then acknowledges it.
func (l *Loop) write(w replication.Write) {
	b := blockstore.Batch{Append: w.Append, Cut: w.Cut, NoSync: w.NoSync}
	// The result of a block is stored in the same batch as the block. So a restart never has to execute a block, and
	// cannot fail because the application gives another result than before (A1).
	for _, appended := range w.Append {
		b.Results = append(b.Results, l.cfg.Executor.Result(appended.Hash()))
	}
	var snapshot Snapshot
	if w.Install != nil {
		snapshot = w.Snapshot.(Snapshot)
		b.Install = snapshot.Begin()
	}
	if w.Synced != nil {
		t := uint64(*w.Synced)
		b.Synced = &t
	}
	if w.Nacked != nil {
		t := uint64(*w.Nacked)
		b.Nacked = &t
	}
	// The install of a snapshot contains its own commit.
	if r := w.Commit; r != nil && snapshot == nil {
		b.Commit = &blockstore.Commit{Height: r.Ref.Height, Hash: r.Ref.Hash, CTerm: uint64(r.CTerm), From: r.From}
	}
	seq := w.Seq
	l.cfg.Store.Enqueue(b, func(err error) {
		if err != nil {
			// After a failed fsync the content of the disk is unknown, so the write is neither reported nor retried.
			// The store stops the node (R24).
			return
		}
		if snapshot != nil {
			snapshot.Written()
		}
		l.election.Post(func(now core.Instant, c *core.Core) {
			l.trace.Durable(seq)
			l.chain.Durable(now, seq)
			c.Process(now)
		})
	})
	if snapshot != nil {
		snapshot.Queued()
	}
}

// send sends messages of the core to other members, with the signatures that the core asks for. It drops the messages
// of a term that has ended, see [replication.Chain.Address].
func (l *Loop) send(c *core.Core, ms []replication.Message) {
	k := 0
	for i := range ms {
		if l.chain.Address(c.Header(ms[i].To), &ms[i]) {
			ms[i].Signatures = l.cfg.Signatures.Recent(ms[i].Ref.Height, ms[i].Unsigned)
			l.trace.Message(&ms[i])
			ms[k] = ms[i]
			k++
		}
	}
	// The trace must have a message before any other node can react to it.
	l.trace.Flush()
	for i := range ms[:k] {
		if err := l.cfg.Peers.SendChain(&ms[i]); err != nil {
			l.cfg.Observer.Dropped()
		}
	}
}

// fetch asks a member for blocks, on a goroutine of its own. It always reports an answer or an error to the core, which
// starts no other fetch until then.
func (l *Loop) fetch(q replication.Fetch) {
	l.cfg.Tasks.Go(func(ctx context.Context) {
		q.Within = max(time.Second, q.Within)
		blocks, err := l.cfg.Peers.Fetch(ctx, string(q.Peer), q)
		if err != nil {
			l.cfg.Logger.Debug().Err(err).Str("peer", string(q.Peer)).Uint64("from", uint64(q.From)).Msg("fetch blocks")
		}
		for _, b := range blocks {
			l.cfg.Signatures.Receive(b.Block.Header.Height, b.Signature)
		}
		l.election.Post(func(now core.Instant, c *core.Core) {
			l.chain.Fetched(now, q.ID, blocks, err)
			c.Process(now)
		})
	})
}

// publish passes the state after a step to the observer. The rest of the node reads this view, and never the cores.
func (l *Loop) publish(c *core.Core) {
	s := c.Status()
	l.cfg.Observer.Configuration(s.Cfg)
	old := l.view
	v := replication.View{
		Term: s.Term, Role: s.Role, Leader: string(s.Leader), Leading: l.chain.Leading(),
		TakeoverAcked: l.chain.TakeoverAcked(), Tip: l.chain.Tip(),
		LeaderHeight: l.chain.LeaderHeight(), Members: len(s.Cfg.Members), MayActivate: l.chain.MayActivate(c),
	}
	if v == *old {
		return
	}
	l.view = new(v)
	l.cfg.Observer.ViewChanged(old, l.view)
	if v.Role == core.RoleLeader && (old.Role != v.Role || v.Term != old.Term) {
		// This node has just won an election, and may now sign a block that the previous leader left unsigned.
		l.cfg.Signatures.Wake()
	}
}

// event acts on an event of the core.
func (l *Loop) event(e replication.Event) {
	l.cfg.Observer.Event(e)
	switch e.Kind {
	case replication.EventCommitted:
		l.cfg.Executor.Finalize(e.Ref.Height, e.CTerm, l.chain)
	case replication.EventTip:
		// The event may be outdated by a later change in the same step.
		if l.chain.CanPropose() && l.chain.Tip() == e.Ref {
			l.cfg.Executor.BuildOn(e.Ref, l.view.Term)
		}
	case replication.EventAppended:
		// The block is another leader's, so a block that this node still builds could never be proposed.
		if !l.chain.Leading() {
			l.cfg.Executor.StopBuilding()
		}
	default:
	}
}

// The methods from here on are for other goroutines. Each one posts a function that runs as one step of the owner loop,
// so the conditions that the function checks still hold when the core acts (R1). The methods that return a bool do not
// wait for that step. They return false if there will be none, because the node is stopping.

// Begin gives the core the stored state of the election. It is called once, before raftify starts.
func (l *Loop) Begin() {
	l.election.Post(func(now core.Instant, c *core.Core) {
		l.chain.Observe(now, c.Status())
		c.Process(now)
	})
}

// Propose proposes a block that this node has built as the leader. proposed is called in the same step, with the error
// of [replication.Chain.Propose].
func (l *Loop) Propose(b *block.Block, proposed func(error)) bool {
	return l.election.Post(func(now core.Instant, c *core.Core) {
		err := l.chain.Propose(now, b)
		c.Process(now)
		proposed(err)
	})
}

// Result is the result of executing a block.
type Result uint8

const (
	// ResultNone means that the block was not executed: its result is no longer needed, the state of its parent is
	// missing, or this program lacks its code. The block may be valid, so the node does not refuse it (U2).
	ResultNone Result = iota
	// ResultReproduced means that the execution gives the block's state root.
	ResultReproduced
	// ResultMismatch means that it does not, or that the block is invalid.
	ResultMismatch
)

// Executed reports that the execution of a block has ended. result is called in the step of the owner loop, because a
// snapshot that is installed before that step makes the result obsolete.
func (l *Loop) Executed(b block.Hash, result func() Result) bool {
	return l.election.Post(func(now core.Instant, c *core.Core) {
		switch r := result(); r {
		case ResultNone:
			l.chain.NotExecuted(now, b)
		case ResultReproduced, ResultMismatch:
			l.chain.Executed(now, b, r == ResultReproduced)
		}
		c.Process(now)
	})
}

// WithChain calls use with the replication core, in a step of the owner loop.
func (l *Loop) WithChain(use func(OwnChain)) bool {
	return l.election.Post(func(core.Instant, *core.Core) { use(l.chain) })
}

// Receive gives the core a message of another member. A small proposal is executed at once, on the caller's goroutine,
// because on an idle node a switch of goroutines costs more than the execution. That decides nothing: the core still
// checks whether it may append the block.
func (l *Loop) Receive(m replication.Message) {
	if n := block.Height(len(m.Signatures)); n > 0 {
		l.cfg.Signatures.Receive(m.Ref.Height+1-n, m.Signatures...)
	}
	reproduced := m.Type == replication.MsgProp && l.cfg.Executor.TryExecuteInline(m.Block)
	l.election.Post(func(now core.Instant, c *core.Core) {
		if reproduced && l.cfg.Executor.HasState(m.Ref.Hash) { // a snapshot may have been installed since
			l.chain.Executed(now, m.Ref.Hash, true)
		}
		replication.Deliver(now, c, l.chain, m)
	})
}

// PeerUp reports that a member is connected, so that the core sends it what it may have missed.
func (l *Loop) PeerUp(id string) {
	l.election.Post(func(now core.Instant, c *core.Core) {
		l.chain.PeerUp(now, core.NodeID(id))
		c.Process(now)
	})
}

// Acknowledged returns [replication.Chain.Acknowledged]. It returns false if ctx ends first or the node is stopping.
func (l *Loop) Acknowledged(ctx context.Context) (map[core.NodeID]block.Height, bool) {
	result := make(chan map[core.NodeID]block.Height, 1)
	if !l.election.Post(func(core.Instant, *core.Core) { result <- l.chain.Acknowledged() }) {
		return nil, false
	}
	select {
	case heights := <-result:
		return heights, true
	case <-ctx.Done():
		return nil, false
	}
}

// ReadIndex returns the height that a linearizable read must include, as Raft's ReadIndex does. The leader first notes
// that height, see [replication.Chain.ReadHeight]. Then a majority must answer a heartbeat that was sent afterwards.
// That proves that no newer leader had been elected, and so none could have committed more (R20).
func (l *Loop) ReadIndex(ctx context.Context) (block.Height, error) {
	var h block.Height
	ok := false
	err := l.election.ReadRound(ctx, func(core.Instant, *core.Core) { h, ok = l.chain.ReadHeight() })
	if err != nil {
		return 0, fmt.Errorf("read index: %w", err)
	}
	if !ok {
		return 0, errors.New("read index: this node does not lead")
	}
	return h, nil
}
