package consensus

import (
	"context"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// Snapshot is a stored state that is about to replace the own chain: *execution.Snapshot.
type Snapshot interface {
	// Final returns its block, with the signature and the term of the commit certificate.
	Final() block.Final
	// Begin ends all work on the present chain, and returns the change to write. Owner loop.
	Begin() *blockstore.SnapshotInstall
	// Queued is called in the same step, when the change is in the queue of the store.
	Queued()
	// Written is called when the change is durable.
	Written()
}

// Install replaces the own chain by a snapshot if start, called in the loop's step, returns true. done gets the result.
// If that is nil, the core returns s with the change that it wants written (PROTOCOL R11).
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

// SetSnapshotPending stops the requests for blocks while a snapshot is being transferred, or starts them again.
// pauseFetching applies it in the step that is posted here.
func (l *Loop) SetSnapshotPending(on bool) {
	l.snapshotPending.Store(on)
	l.election.Post(func(core.Instant, *core.Core) {})
}

// pauseFetching stops block requests while a snapshot is being transferred. A node that leads or campaigns fetches
// blocks in any case: others wait for it.
func (l *Loop) pauseFetching(now core.Instant, c *core.Core) {
	on := l.snapshotPending.Load() && MayInstall(c.Status().Role)
	if on != l.fetchPaused {
		l.fetchPaused = on
		l.chain.PauseFetch(now, on)
		c.Process(now)
	}
}

// FetchPaused reports whether the core waits for a snapshot instead of fetching blocks. Owner loop.
func (l *Loop) FetchPaused() bool { return l.fetchPaused }

// MayInstall reports whether a node may wait for a state, and install it: leaders and candidates do not (R11).
func MayInstall(role core.Role) bool { return role == core.RoleFollower || role == core.RoleLearner }

// CommitTerm returns the term in the certificate of a block that the core has received, 0 for none.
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
