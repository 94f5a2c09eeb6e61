package node

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/raftify/core"
)

// This file has the part of the owner loop in a snapshot install. Only pauseFetching runs in the loop itself.

// View implements catchup.Follower.
func (l *ownerLoop) View() *replication.View { return l.view.Load() }

// HighestPeer returns the greatest final height that any other node is known to have.
func (l *ownerLoop) HighestPeer() block.Height {
	h := l.view.Load().LeaderHeight
	for _, p := range l.node.peers.Allowed() {
		h = max(h, l.node.peerStatus.Report(p.ID).Height)
	}
	return h
}

// ReplaceChain installs a state that is stored. A node that cannot sign on that state stops.
func (l *ownerLoop) ReplaceChain(ctx context.Context, s *blockstore.SnapshotInstall) error {
	snapshot, err := l.node.engine.OpenSnapshot(s)
	if errors.Is(err, execution.ErrWrongKey) {
		l.node.base.Fail(err)
	}
	if err != nil {
		return err
	}
	return l.node.engine.InstallSnapshot(ctx, snapshot)
}

// Install implements execution.Loop. The core returns s with the change that it wants written.
func (l *ownerLoop) Install(s *execution.Snapshot, start func() bool, done func(error)) bool {
	return l.node.raft.Post(func(now core.Instant, c *core.Core) {
		if !start() {
			return
		}
		f := s.Final()
		err := l.chain.InstallSnapshot(now, f.Block, core.Term(f.CTerm), s)
		c.Process(now)
		done(err)
	})
}

// SetSnapshotPending implements catchup.Follower. pauseFetching applies it in the step that is posted here.
func (l *ownerLoop) SetSnapshotPending(on bool) {
	l.snapshotPending.Store(on)
	l.node.raft.Post(func(core.Instant, *core.Core) {})
}

// pauseFetching stops block requests while a snapshot is being transferred. A node that leads or campaigns fetches
// blocks in any case: others wait for it.
func (l *ownerLoop) pauseFetching(now core.Instant, c *core.Core) {
	on := l.snapshotPending.Load() && mayInstall(c.Status().Role)
	if on != l.fetchPaused {
		l.fetchPaused = on
		l.chain.PauseFetch(now, on)
		c.Process(now)
	}
}

// mayInstall reports whether a node may wait for a state, and install it: leaders and candidates do not (R11).
func mayInstall(role core.Role) bool { return role == core.RoleFollower || role == core.RoleLearner }

// AwaitElected implements catchup.Election.
func (l *ownerLoop) AwaitElected(ctx context.Context) bool {
	return l.view.Wait(ctx, func(v *replication.View) bool { return v.Role == core.RoleLeader })
}

// AwaitFollower implements catchup.Election.
func (l *ownerLoop) AwaitFollower(ctx context.Context) bool {
	return l.view.Wait(ctx, func(v *replication.View) bool { return mayInstall(v.Role) })
}

// CommitTerm returns the term in the certificate of a block that the core has received, 0 for none.
func (l *ownerLoop) CommitTerm(ctx context.Context, ref replication.Ref) (core.Term, error) {
	term := make(chan core.Term, 1)
	if !l.node.raft.Post(func(core.Instant, *core.Core) { term <- l.chain.CertificateOf(ref) }) {
		return 0, context.Canceled
	}
	select {
	case t := <-term:
		return t, nil
	case <-ctx.Done():
		return 0, nil
	}
}
