package consensus

import (
	"context"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// Snapshot is an application state that has been downloaded and stored, and is about to replace the local chain. It is
// implemented by [execution.Snapshot].
type Snapshot interface {
	// Final returns the snapshot's block, with its signature and the term in which it was committed.
	Final() block.Final
	// Begin cancels all work on the current chain and returns the change to write to the store. It runs in the owner
	// loop.
	Begin() *blockstore.SnapshotInstall
	// MarkQueued is called in the same step as [Snapshot.Begin], after the change has been added to the store's write
	// queue.
	MarkQueued()
	// MarkDurable is called when the change is durable.
	MarkDurable()
}

// Install replaces the local chain with snapshot s, in a single step of the owner loop (R11).
//
// The step first calls start, which can cancel the install by returning false. Otherwise it calls done with the result
// of [replication.Chain.InstallSnapshot]. If that result is nil, the loop goes on to write the snapshot to the store,
// and reports its progress through the methods of s.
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

// SetSnapshotPending tells the loop whether a snapshot is being downloaded. A follower pauses block fetching during the
// download, because the snapshot will make those blocks unnecessary.
func (l *Loop) SetSnapshotPending(on bool) {
	l.snapshotPending.Store(on)
	// Post an empty step to trigger [Loop.afterStep], which applies the change.
	l.election.Post(func(core.Instant, *core.Core) {})
}

// HoldCampaign keeps this node from campaigning, or allows it again. See [replication.Chain.HoldCampaign].
func (l *Loop) HoldCampaign(on bool) {
	l.election.Post(func(core.Instant, *core.Core) { l.chain.HoldCampaign(on) })
}

// pauseFetching pauses block fetching while a snapshot is being downloaded, and resumes it afterwards. A leader or
// candidate keeps fetching, because it is not allowed to install the snapshot, and the cluster may be waiting for it to
// catch up and start proposing.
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
// may not, because the install would replace the chain that it reported in its own vote and builds its proposals on
// (R11).
func MayInstallSnapshot(role core.Role) bool {
	return role == core.RoleFollower || role == core.RoleLearner
}

// CommitTerm returns the term in which block ref was committed, as reported by [replication.Chain.CertificateOf]. It
// returns 0 if the term is unknown or ctx is done first.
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
