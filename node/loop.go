package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/node/peerapi"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/node/submit"
	"github.com/baton-ha/baton/node/trace"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// ownerLoop has the replication core, and is the only user of it. It carries out what the core wants, after each step
// of raftify's owner loop, and returns the results to the core. So the conditions for a block and this node's own role
// are checked in one step (PROTOCOL R1).
//
// The methods in this file run in the owner loop. They never wait, neither for I/O nor for another goroutine. Those in
// loopcalls.go are for all other goroutines.
type ownerLoop struct {
	id      string
	log     zerolog.Logger
	trace   *trace.Writer          // nil records nothing
	broken  func(rule string) bool // whether a negative test has switched a rule off
	tasks   *tasks
	metrics *metrics

	raft   *driver.Node
	store  *blockstore.Store
	client *peerapi.Client
	engine *execution.Engine
	submit *submit.Tracker

	// These receive the changes that they are named after.
	configuration func(core.Configuration) // after each step, changed or not
	leader        func(*replication.View)
	leaderEvent   func(*replication.View) // only if subscribers are to know
	pruned        func(base block.Height, peer string)

	view        pubsub.Value[replication.View] // for all goroutines
	fetchPaused atomic.Bool                    // see pauseFetch

	// Of the owner loop alone.
	chain     *replication.Chain
	awaits    bool // the core fetches no blocks, since a state is on its way
	followLog followLog
}

// afterStep carries out what the replication core wants. raftify calls it after each input, when the hard state that
// the input caused is queued for writing already: there is one order for both layers (PROTOCOL R1).
func (l *ownerLoop) afterStep(now core.Instant, c *core.Core) {
	l.awaitState(now, c)
	for l.chain.HasReady() {
		r := l.chain.Ready()
		l.traceChain(c, &r)
		for _, w := range r.Writes {
			l.write(w)
		}
		l.publish(c)
		for _, e := range r.Events { // before the messages, because clients wait for a commit and sending takes time
			l.event(e)
		}
		l.send(c, r.Messages)
		for _, x := range r.Execs {
			l.engine.Execute(x.Block)
		}
		for _, f := range r.Fetches {
			l.fetch(f)
		}
	}
	l.publish(c)
	l.traceStep(now, c)
}

// awaitState has the core fetch no blocks while a state is on its way here. A node that leads or campaigns fetches them
// in any case: others wait for it.
func (l *ownerLoop) awaitState(now core.Instant, c *core.Core) {
	on := l.fetchPaused.Load() && (mayAwait(c.Status().Role) || l.broken(syncWhileLeading))
	if on != l.awaits {
		l.awaits = on
		l.chain.PauseFetch(now, on)
		c.Process(now)
	}
}

// mayAwait reports whether a node may wait for a state, and install it: leaders and candidates do not (R11).
func mayAwait(role core.Role) bool { return role == core.RoleFollower || role == core.RoleLearner }

// write queues one atomic change of the chain. The core learns in a later step that it is durable.
func (l *ownerLoop) write(w replication.Write) {
	b := blockstore.Batch{Append: w.Append, Cut: w.Cut, NoSync: w.NoSync}
	var snapshot *execution.Snapshot
	if w.Install != nil {
		snapshot = w.Snapshot.(*execution.Snapshot)
		b.Install = l.engine.BeginInstall(snapshot)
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
	l.store.Enqueue(b, func(err error) {
		if err != nil {
			return // the store stops the node
		}
		if snapshot != nil {
			snapshot.Written()
		}
		l.raft.Post(func(now core.Instant, c *core.Core) {
			l.trace.Durable(seq)
			l.chain.Durable(now, seq)
			c.Process(now)
		})
	})
	if snapshot != nil {
		snapshot.Queued()
	}
}

// send sends messages of the core to other members. Each block is encoded once.
func (l *ownerLoop) send(c *core.Core, ms []replication.Message) {
	k := 0
	for i := range ms {
		if l.chain.Address(c.Header(ms[i].To), &ms[i]) {
			l.trace.Message(&ms[i])
			ms[k] = ms[i]
			k++
		}
	}
	l.trace.Flush()
	for i := range ms[:k] {
		if err := l.client.SendChain(&ms[i]); err != nil {
			l.metrics.dropped.Inc()
		}
	}
}

// fetch asks a member for blocks on a goroutine of its own. The core gets the answer, or an error, in any case.
func (l *ownerLoop) fetch(q replication.Fetch) {
	l.tasks.Go(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, max(time.Second, q.Within))
		defer cancel()
		blocks, err := l.client.Fetch(ctx, string(q.Peer), q)
		if err != nil {
			l.log.Debug().Err(err).Str("peer", string(q.Peer)).Uint64("from", uint64(q.From)).Msg("fetch blocks")
		}
		l.raft.Post(func(now core.Instant, c *core.Core) {
			l.chain.Fetched(now, q.ID, blocks, err)
			c.Process(now)
		})
	})
}

// publish publishes the state after a step, and tells the parts what has changed. A new leader takes copies of
// transactions before others can see that it leads.
func (l *ownerLoop) publish(c *core.Core) {
	s := c.Status()
	old := l.view.Load()
	v := replication.View{
		Term: s.Term, Role: s.Role, Leader: string(s.Leader), Leading: l.chain.Leading(),
		TakeoverAcked: l.chain.TakeoverAcked(), Tip: l.chain.Tip(),
		LeaderHeight: l.chain.LeaderHeight(), Members: len(s.Cfg.Members), MayActivate: l.chain.MayActivate(),
	}
	l.configuration(s.Cfg)
	if v == *old {
		return
	}
	if v.Leading && (!old.Leading || v.Term != old.Term) {
		l.submit.Lead(v.Term)
	}
	l.view.Store(&v)
	if old.Leading && !v.Leading {
		l.submit.Lead(0)
		l.engine.EndLeadership()
	}
	if v.Leader != old.Leader || v.Leading != old.Leading || v.Term != old.Term {
		l.submit.LeaderChanged(&v)
		l.leader(&v)
	}
	if v.TakeoverAcked && (!old.TakeoverAcked || v.Term != old.Term) {
		l.submit.TakeoverAcked()
	}
	if v.Leader != old.Leader && (v.Leader != l.id || v.Leading) || v.Leading != old.Leading {
		l.leaderEvent(&v)
	}
}

// event acts on an event of the core, or logs it.
func (l *ownerLoop) event(e replication.Event) {
	about := func(line *zerolog.Event) *zerolog.Event {
		return line.Str("event", e.Kind.String()).Stringer("block", e.Ref)
	}
	switch e.Kind {
	case replication.EventCommitted:
		for _, at := range l.engine.Committed(e.Ref.Height) {
			l.metrics.commit.Observe(time.Since(at).Seconds())
		}
		l.engine.Finalize(e.Ref, e.CTerm, l.chain.BlockAt)
	case replication.EventTip:
		if l.chain.CanPropose() && l.chain.Tip() == e.Ref {
			l.engine.BuildOn(e.Ref, l.view.Load().Term)
		}
	case replication.EventAppended:
		if l.broken(signEarly) {
			l.engine.Finalize(e.Ref, e.CTerm, l.chain.BlockAt)
		}
		if !l.chain.Leading() {
			l.engine.StopBuilding()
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
		about(l.log.Info()).Uint64("term",
			uint64(e.CTerm)).Msg("snapshot installed: the own chain begins at a committed block")
	case replication.EventPruned:
		l.pruned(e.Ref.Height, string(e.Peer))
	case replication.EventRepaired:
		about(l.log.Warn()).Uint64("term",
			uint64(e.CTerm)).Msg("damaged blocks of the own chain are back, or a later leader's took their place")
	case replication.EventAlarm:
		l.metrics.alarms.Inc()
		about(l.log.Error()).Msg(e.Detail)
	}
}
