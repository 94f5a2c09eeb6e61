package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/consensus/trace"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/raftify/core"
)

// ownerLoop has the replication core, and is the only user of it. It carries out what the core wants, after each step
// of raftify's owner loop, and returns the results to the core. So the conditions for a block and this node's own role
// are checked in one step (PROTOCOL R1).
//
// afterStep and the methods below it run in the owner loop. They never wait, neither for I/O nor for another goroutine.
type ownerLoop struct {
	node  *Node
	log   zerolog.Logger
	trace *trace.Writer // nil records nothing

	view            pubsub.Value[replication.View] // for all goroutines
	snapshotPending atomic.Bool                    // see SetSnapshotPending

	// Of the owner loop alone.
	chain       *replication.Chain
	fetchPaused bool // the core fetches no blocks, since a state is on its way
	followLog   followLog
}

// afterStep carries out what the replication core wants. raftify calls it after each input, when the hard state that
// the input caused is queued for writing already: there is one order for both layers (PROTOCOL R1).
func (l *ownerLoop) afterStep(now core.Instant, c *core.Core) {
	c.SetPaused(cluster.PausedUntil(c.Status().Cfg) > now.Real/int64(time.Millisecond))
	l.pauseFetching(now, c)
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
			l.node.engine.Execute(x.Block)
		}
		for _, f := range r.Fetches {
			l.fetch(f)
		}
	}
	l.publish(c)
	l.traceStep(now, c)
}

// write queues one atomic change of the chain. The core learns in a later step that it is durable.
func (l *ownerLoop) write(w replication.Write) {
	b := blockstore.Batch{Append: w.Append, Cut: w.Cut, NoSync: w.NoSync}
	var snapshot *execution.Snapshot
	if w.Install != nil {
		snapshot = w.Snapshot.(*execution.Snapshot)
		b.Install = l.node.engine.BeginInstall(snapshot)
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
	l.node.store.Enqueue(b, func(err error) {
		if err != nil {
			return // the store stops the node
		}
		if snapshot != nil {
			snapshot.Written()
		}
		l.node.raft.Post(func(now core.Instant, c *core.Core) {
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
func (l *ownerLoop) send(c *core.Core, ms []replication.Message) {
	k := 0
	for i := range ms {
		if l.chain.Address(c.Header(ms[i].To), &ms[i]) {
			ms[i].Signatures = l.node.engine.Signatures().Recent(ms[i].Ref.Height, ms[i].Unsigned)
			l.trace.Message(&ms[i])
			ms[k] = ms[i]
			k++
		}
	}
	l.trace.Flush()
	for i := range ms[:k] {
		if err := l.node.client.SendChain(&ms[i]); err != nil {
			l.node.metrics.dropped.Inc()
		}
	}
}

// fetch asks a member for blocks on a goroutine of its own. The core gets the answer, or an error, in any case.
func (l *ownerLoop) fetch(q replication.Fetch) {
	l.node.base.Go(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, max(time.Second, q.Within))
		defer cancel()
		blocks, err := l.node.client.Fetch(ctx, string(q.Peer), q)
		if err != nil {
			l.log.Debug().Err(err).Str("peer", string(q.Peer)).Uint64("from", uint64(q.From)).Msg("fetch blocks")
		}
		for _, b := range blocks {
			l.node.engine.Signatures().Receive(b.Block.Header.Height, b.Signature)
		}
		l.node.raft.Post(func(now core.Instant, c *core.Core) {
			l.chain.Fetched(now, q.ID, blocks, err)
			c.Process(now)
		})
	})
}

// publish publishes the state after a step, and passes the changes to the parts. A new leader takes copies of
// transactions before others can see that it leads.
func (l *ownerLoop) publish(c *core.Core) {
	s := c.Status()
	old := l.view.Load()
	v := replication.View{
		Term: s.Term, Role: s.Role, Leader: string(s.Leader), Leading: l.chain.Leading(),
		TakeoverAcked: l.chain.TakeoverAcked(), Tip: l.chain.Tip(),
		LeaderHeight: l.chain.LeaderHeight(), Members: len(s.Cfg.Members), MayActivate: l.chain.MayActivate(c),
	}
	l.node.membership.Observe(s.Cfg)
	l.node.recorder.Configuration(s.Cfg)
	if v == *old {
		return
	}
	if v.Leading && (!old.Leading || v.Term != old.Term) {
		l.node.submit.Lead(v.Term)
	}
	l.view.Store(&v)
	if v.Role == core.RoleLeader && (old.Role != v.Role || v.Term != old.Term) {
		l.node.engine.Signatures().Elected()
	}
	if old.Leading && !v.Leading {
		l.node.submit.Lead(0)
		l.node.engine.EndLeadership()
	}
	if v.Leader != old.Leader || v.Leading != old.Leading || v.Term != old.Term {
		l.node.submit.LeaderChanged(&v)
		l.recordLeader(&v)
	}
	if v.TakeoverAcked && (!old.TakeoverAcked || v.Term != old.Term) {
		l.node.submit.TakeoverAcked()
	}
	if v.Leader != old.Leader && (v.Leader != l.node.cfg.ID || v.Leading) || v.Leading != old.Leading {
		l.node.base.Events.Publish(api.Event{Leader: &api.LeaderEvent{Leader: v.Leader, Term: uint64(v.Term)}})
	}
}

// recordLeader records who leads. A node that was elected leads from the end of its takeover on.
func (l *ownerLoop) recordLeader(v *replication.View) {
	leader := v.Leader
	if leader == l.node.cfg.ID && !v.Leading {
		leader = ""
	}
	n, now := l.node, time.Now()
	// The time without a leader begins at the last message of the old one, not when this node notices its absence.
	if old, _, _ := n.base.Leaders.Present(); old != leader && old != "" {
		for _, m := range n.raft.Members() {
			if string(m.ID) == old && m.Heard && !m.Self {
				n.base.Leaders.Record("", v.Term, now.Add(-m.LastHeard))
			}
		}
	}
	n.base.Leaders.Record(leader, v.Term, now)
	if leader == n.cfg.ID {
		n.base.Leaders.SetReason(v.Term, n.recorder.Cause())
	}
	n.base.Monitor.CheckNow()
	l.node.peerStatus.Poll()
}

// event acts on an event of the core, or logs it.
func (l *ownerLoop) event(e replication.Event) {
	about := func(line *zerolog.Event) *zerolog.Event {
		return line.Str("event", e.Kind.String()).Stringer("block", e.Ref)
	}
	switch e.Kind {
	case replication.EventCommitted:
		for _, at := range l.node.engine.Committed(e.Ref.Height) {
			l.node.metrics.commit.Observe(time.Since(at).Seconds())
		}
		l.node.engine.Finalize(e.Ref.Height, e.CTerm, l.chain)
	case replication.EventTip:
		if l.chain.CanPropose() && l.chain.Tip() == e.Ref {
			l.node.engine.BuildOn(e.Ref, l.view.Load().Term)
		}
	case replication.EventAppended:
		if !l.chain.Leading() {
			l.node.engine.StopBuilding()
		}
		l.followLog.appended()
	case replication.EventCut:
		about(l.log.Warn()).Msg("own chain cut back: these blocks were never committed")
	case replication.EventSynced:
		l.followLog.synced(e.Ref, e.CTerm, time.Now())
	case replication.EventTakeover:
		about(l.log.Info()).Uint64("term", uint64(e.CTerm)).Msg("takeover done, this node leads")
	case replication.EventVoterChainSkipped:
		about(l.log.Warn()).Msg(
			"the blocks of a voter's chain do not come: this node takes over without them, as a majority allows")
	case replication.EventNacked:
		about(l.log.Error()).Str("leader", string(e.Peer)).
			Msg("this node cannot reproduce the leader's block: it acknowledges nothing more in this term")
	case replication.EventSnapshotInstalled:
		about(l.log.Info()).Uint64("term", uint64(e.CTerm)).
			Msg("snapshot installed: the own chain begins at a committed block")
	case replication.EventPruned:
		l.node.base.Installer.Pruned(e.Ref.Height, string(e.Peer))
	case replication.EventRepaired:
		about(l.log.Warn()).Uint64("term", uint64(e.CTerm)).
			Msg("damaged blocks of the own chain are back, or a later leader's took their place")
	case replication.EventAlarm:
		l.node.base.Monitor.Alarm(health.AlarmReplication)
		about(l.log.Error()).Msg(e.Detail)
	}
}

// The methods from here on are for other goroutines. Each method runs a function in one step of the owner
// loop. The conditions that the function checks still hold when the core acts (PROTOCOL R1, R8).

var _ execution.Loop = (*ownerLoop)(nil)

// begin gives the core the stored state of the election. It is called once, before raftify starts.
func (l *ownerLoop) begin() {
	l.node.raft.Post(func(now core.Instant, c *core.Core) {
		l.chain.Observe(now, c.Status())
		c.Process(now)
	})
}

// Propose implements execution.Loop.
func (l *ownerLoop) Propose(b *block.Block, proposed func(error)) bool {
	return l.node.raft.Post(func(now core.Instant, c *core.Core) {
		err := l.chain.Propose(now, b)
		c.Process(now)
		proposed(err)
	})
}

// Executed implements execution.Loop.
func (l *ownerLoop) Executed(b block.Hash, result func() execution.Result) bool {
	return l.node.raft.Post(func(now core.Instant, c *core.Core) {
		switch r := result(); r {
		case execution.ResultNone:
			l.chain.NotExecuted(now, b)
		case execution.ResultReproduced, execution.ResultMismatch:
			l.chain.Executed(now, b, r == execution.ResultReproduced)
		}
		c.Process(now)
	})
}

// WithChain implements execution.Loop.
func (l *ownerLoop) WithChain(use func(execution.OwnChain)) bool {
	return l.node.raft.Post(func(core.Instant, *core.Core) { use(l.chain) })
}

// receive gives the core a message of another member. A small block is executed at once: on an idle node a change of
// goroutine costs more than the work.
func (l *ownerLoop) receive(m replication.Message) {
	if n := block.Height(len(m.Signatures)); n > 0 {
		l.node.engine.Signatures().Receive(m.Ref.Height+1-n, m.Signatures...)
	}
	reproduced := m.Type == replication.MsgProp && l.node.engine.TryExecuteInline(m.Block)
	l.node.raft.Post(func(now core.Instant, c *core.Core) {
		if reproduced && l.node.engine.HasState(m.Ref.Hash) { // a snapshot may have been installed since
			l.chain.Executed(now, m.Ref.Hash, true)
		}
		replication.Deliver(now, c, l.chain, m)
	})
}

// peerUp reports that a member is connected, so that the core sends it what it may have missed.
func (l *ownerLoop) peerUp(id string) {
	l.node.raft.Post(func(now core.Instant, c *core.Core) {
		l.chain.PeerUp(now, core.NodeID(id))
		c.Process(now)
	})
}

// readIndex returns the height that a linearizable read must include. The leader notes its commit, at least the height
// of the takeover, and then proves by a heartbeat round that it still leads (PROTOCOL R20).
func (l *ownerLoop) readIndex(ctx context.Context) (block.Height, error) {
	var h block.Height
	ok := false
	err := l.node.raft.ReadRound(ctx, func(core.Instant, *core.Core) { h, ok = l.chain.ReadHeight() })
	if err != nil {
		return 0, fmt.Errorf("read index: %w", err)
	}
	if !ok {
		return 0, fmt.Errorf("read index: this node does not lead")
	}
	return h, nil
}
