package node

import (
	"context"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// This file has the methods of ownerLoop for other goroutines. Each method runs a function in one step of the owner
// loop. The conditions that the function checks still hold when the core acts (PROTOCOL R1, R8).

var _ execution.Loop = (*ownerLoop)(nil)

// begin gives the core the stored state of the election. It is called once, before raftify starts.
func (l *ownerLoop) begin() {
	l.raft.Post(func(now core.Instant, c *core.Core) {
		l.chain.Observe(now, c.Status())
		c.Process(now)
	})
}

// Propose implements execution.Loop.
func (l *ownerLoop) Propose(b *block.Block, proposed func(error)) bool {
	return l.raft.Post(func(now core.Instant, c *core.Core) {
		err := l.chain.Propose(now, b)
		c.Process(now)
		proposed(err)
	})
}

// Executed implements execution.Loop.
func (l *ownerLoop) Executed(b block.Hash, result func() execution.Result) bool {
	return l.raft.Post(func(now core.Instant, c *core.Core) {
		switch r := result(); r {
		case execution.ResultNone:
			l.chain.NotExecuted(now, b)
		case execution.ResultReproduced, execution.ResultMismatch:
			l.chain.Executed(now, b, r == execution.ResultReproduced)
		}
		c.Process(now)
	})
}

// Install implements execution.Loop. The core returns s with the change that it wants written.
func (l *ownerLoop) Install(s *execution.Snapshot, start func() bool, done func(error)) bool {
	return l.raft.Post(func(now core.Instant, c *core.Core) {
		if !start() {
			return
		}
		f := s.Final()
		err := l.chain.InstallSnapshot(now, f.Block, core.Term(f.CTerm), s)
		c.Process(now)
		done(err)
	})
}

// receive gives the core a message of another member. A small block is executed at once: on an idle node a change of
// goroutine costs more than the work.
func (l *ownerLoop) receive(m replication.Message) {
	reproduced := m.Type == replication.MsgProp && l.engine.TryExecuteInline(m.Block)
	l.raft.Post(func(now core.Instant, c *core.Core) {
		if reproduced && l.engine.HasState(m.Ref.Hash) { // a snapshot may have been installed since
			l.chain.Executed(now, m.Ref.Hash, true)
		}
		replication.Deliver(now, c, l.chain, m)
	})
}

// peerUp reports that a member is connected, so that the core sends it what it may have missed.
func (l *ownerLoop) peerUp(id string) {
	l.raft.Post(func(now core.Instant, c *core.Core) {
		l.chain.PeerUp(now, core.NodeID(id))
		c.Process(now)
	})
}

// pauseFetch sets whether the core fetches no blocks because a state is on its way. awaitState carries it out in the
// step that is posted here.
func (l *ownerLoop) pauseFetch(on bool) {
	l.fetchPaused.Store(on)
	l.raft.Post(func(core.Instant, *core.Core) {})
}

// commitTerm returns the term in the certificate of a block that the core has received, 0 for none.
func (l *ownerLoop) commitTerm(ctx context.Context, ref replication.Ref) (core.Term, error) {
	term := make(chan core.Term, 1)
	if !l.raft.Post(func(core.Instant, *core.Core) { term <- l.chain.CertificateOf(ref) }) {
		return 0, context.Canceled
	}
	select {
	case t := <-term:
		return t, nil
	case <-ctx.Done():
		return 0, nil
	}
}

// readIndex returns the height that a linearizable read must include. The leader notes its commit, at least the height
// of the takeover, and then proves by a heartbeat round that it still leads (PROTOCOL R20).
func (l *ownerLoop) readIndex(ctx context.Context) (block.Height, error) {
	var h block.Height
	ok := false
	err := l.raft.ReadRound(ctx, func(core.Instant, *core.Core) { h, ok = l.chain.ReadHeight() })
	if err != nil {
		return 0, fmt.Errorf("read index: %w", err)
	}
	if !ok {
		return 0, fmt.Errorf("read index: this node does not lead")
	}
	return h, nil
}

// awaitTakeover returns when this node is not taking over any more, and reports whether it leads. Other members may
// know already that it was elected, and send it transactions.
func (l *ownerLoop) awaitTakeover(ctx context.Context) bool {
	return l.view.Wait(ctx, func(v *replication.View) bool {
		return v.Leading || v.Role != core.RoleLeader
	}) && l.view.Load().Leading
}
