package consensus

import (
	"context"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// Snapshot is a stored state that is about to replace the local chain. It is implemented by *execution.Snapshot.
type Snapshot interface {
	// Final returns the snapshot's block, with its signature and the term of its commit certificate.
	Final() block.Final
	// Begin cancels all work on the current chain and returns the change to write to the store. It runs in the owner
	// loop.
	Begin() *blockstore.SnapshotInstall
	// MarkQueued is called in the same step as Begin, after the change has been added to the store's write queue.
	MarkQueued()
	// MarkDurable is called when the change is durable.
	MarkDurable()
}

// Install replaces the local chain with a snapshot, in a single step of the owner loop. The step first calls start,
// which can cancel the install by returning false. Otherwise done is called with the result of
// [replication.Chain.InstallSnapshot]. If that result is nil, the loop writes the snapshot and calls the methods of s
// (R11).
func (l *Loop) Install(s Snapshot, start func() bool, done func(error)) bool {
	return l.election.Post(func(now core.Instant, c *core.Core) {
		if !start() {
			return
		}
		f := s.Final()
		err := l.chain.InstallSnapshot(now, f.Block, core.Term(f.CTerm), s)
		c.Process(now)
		done(err)
	})
}

// SetSnapshotPending pauses or resumes block fetching. Fetching is paused while a snapshot is being transferred.
func (l *Loop) SetSnapshotPending(on bool) {
	l.snapshotPending.Store(on)
	// Post an empty step to trigger afterStep, which applies the change.
	l.election.Post(func(core.Instant, *core.Core) {})
}

// pauseFetching pauses block fetching while a snapshot is being transferred. A leader or candidate keeps fetching,
// because it cannot install the snapshot and the cluster is waiting for its takeover.
func (l *Loop) pauseFetching(now core.Instant, c *core.Core) {
	on := l.snapshotPending.Load() && MayInstallSnapshot(c.Status().Role)
	if on != l.fetchPaused {
		l.fetchPaused = on
		l.chain.PauseFetch(now, on)
		c.Process(now)
	}
}

// FetchPaused reports whether the core waits for a snapshot instead of fetching blocks. Only the owner loop may call
// it.
func (l *Loop) FetchPaused() bool { return l.fetchPaused }

// MayInstallSnapshot reports whether a node in this role may wait for a snapshot and install it. A leader or candidate
// may not, because the install would replace the chain on which its takeover and its proposals build (R11).
func MayInstallSnapshot(role core.Role) bool {
	return role == core.RoleFollower || role == core.RoleLearner
}

// CommitTerm returns the term of the commit certificate that the core has received for ref, or 0 if it has received
// none.
func (l *Loop) CommitTerm(ctx context.Context, ref replication.Ref) (core.Term, error) {
	term := make(chan core.Term, 1)
	if !l.election.Post(func(core.Instant, *core.Core) { term <- l.chain.CertificateOf(ref) }) {
		return 0, context.Canceled
	}
	select {
	case t := <-term:
		return t, nil
	case <-ctx.Done():
		return 0, nil
	}
}
