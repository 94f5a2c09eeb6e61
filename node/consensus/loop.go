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

// Loop has the replication core, and is the only user of it. It carries out what the core wants, after each step of
// raftify's owner loop, and returns the results to the core. So the conditions for a block and this node's own role are
// checked in one step (PROTOCOL R1).
//
// The zero Loop can be given to the parts that call it later. [Loop.Open] and [Loop.NewElection] complete it.
//
// afterStep and the methods below it run in the owner loop. They never wait, neither for I/O nor for another goroutine.
type Loop struct {
	cfg      Config
	trace    *trace.Writer // nil records nothing
	election *driver.Node

	snapshotPending atomic.Bool // see SetSnapshotPending

	// Of the owner loop alone.
	chain       *replication.Chain
	view        *replication.View // the last one that was published
	fetchPaused bool              // the core fetches no blocks, since a state is on its way
}

// afterStep carries out what the replication core wants. raftify calls it after each input, when the hard state that
// the input caused is queued for writing already: there is one order for both layers (PROTOCOL R1).
func (l *Loop) afterStep(now core.Instant, c *core.Core) {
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
		l.publish(c)
		for _, e := range r.Events { // before the messages, which carry the signatures of a commit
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

// write queues one atomic change of the chain. The core learns in a later step that it is durable.
func (l *Loop) write(w replication.Write) {
	b := blockstore.Batch{Append: w.Append, Cut: w.Cut, NoSync: w.NoSync}
	for _, appended := range w.Append { // in one batch with the block, so that no start has to execute it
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
	if r := w.Commit; r != nil && snapshot == nil { // a snapshot contains its own
		b.Commit = &blockstore.Commit{Height: r.Ref.Height, Hash: r.Ref.Hash, CTerm: uint64(r.CTerm), From: r.From}
	}
	seq := w.Seq
	l.cfg.Store.Enqueue(b, func(err error) {
		if err != nil {
			return // the store stops the node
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

// send sends messages of the core to other members.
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
	l.trace.Flush()
	for i := range ms[:k] {
		if err := l.cfg.Peers.SendChain(&ms[i]); err != nil {
			l.cfg.Observer.Dropped()
		}
	}
}

// fetch asks a member for blocks on a goroutine of its own. The core gets the answer, or an error, in any case.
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

// publish passes the state after a step to the observer.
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
		l.cfg.Signatures.Wake() // it signs the block that waits
	}
}

// event acts on an event of the core.
func (l *Loop) event(e replication.Event) {
	l.cfg.Observer.Event(e)
	switch e.Kind {
	case replication.EventCommitted:
		l.cfg.Executor.Finalize(e.Ref.Height, e.CTerm, l.chain)
	case replication.EventTip:
		if l.chain.CanPropose() && l.chain.Tip() == e.Ref {
			l.cfg.Executor.BuildOn(e.Ref, l.view.Term)
		}
	case replication.EventAppended:
		if !l.chain.Leading() {
			l.cfg.Executor.StopBuilding()
		}
	default:
	}
}

// The methods from here on are for other goroutines. Each method runs a function in one step of the owner
// loop. The conditions that the function checks still hold when the core acts (PROTOCOL R1, R8). Those with a
// bool do not wait for that step, and return false if there will be none because the node stops.

// Begin gives the core the stored state of the election. It is called once, before raftify starts.
func (l *Loop) Begin() {
	l.election.Post(func(now core.Instant, c *core.Core) {
		l.chain.Observe(now, c.Status())
		c.Process(now)
	})
}

// Propose proposes a block that this node has built as the leader. proposed gets the result in the same step.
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
	// ResultNone means that nobody waits for a result any more, that the parent has none, or that this program does not
	// have the code that executes the block (PROTOCOL U2).
	ResultNone Result = iota
	// ResultReproduced means that the execution gives the block's state root.
	ResultReproduced
	// ResultMismatch means that it does not, or that the block is invalid.
	ResultMismatch
)

// Executed reports the result of an execution, which result returns in the loop's step.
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

// WithChain calls use with the replication core.
func (l *Loop) WithChain(use func(OwnChain)) bool {
	return l.election.Post(func(core.Instant, *core.Core) { use(l.chain) })
}

// Receive gives the core a message of another member. A small block is executed at once: on an idle node a change of
// goroutine costs more than the work.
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

// ReadIndex returns the height that a linearizable read must include. The leader notes its commit, at least the height
// of the takeover, and then proves by a heartbeat round that it still leads (PROTOCOL R20).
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
