package sim

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// This file implements Plan.SlowBackfill, under which nodes catch up as they would on a long chain.

const (
	// A node that lags by more than slowCheckpointBlocks looks for a snapshot. Meanwhile, it needs slowReplay to
	// execute each block.
	slowCheckpointBlocks = 5
	slowReplay           = 200 * time.Millisecond
	// stalledReplay is how long a machine with slowExecution needs for each block that is already final elsewhere.
	stalledReplay = time.Second
	// The backfill fetches at most slowBatch blocks per slowDelay.
	slowBatch = 2
	slowDelay = 2 * time.Second
)

// slowApp delays the replay of old blocks while cluster.slowBackfill is set. Execution otherwise takes no virtual time,
// so a lagging node would catch up before it had found a snapshot.
type slowApp struct {
	p       *process
	delayed atomic.Uint64 // height of the latest delayed block
}

// wrapApps returns the application versions that a processor runs. A replica cannot be delayed in this way, because it
// holds a mutex while it executes a block, and virtual time stops while a goroutine waits for a mutex.
func (p *process) wrapApps() []chain.App {
	apps := slices.Clone(p.apps)
	for i := range apps {
		plan := p.m.c.plan
		if a := apps[i]; a.Name == appName && !plan.Dated && (plan.SlowBackfill || plan.Diverges) {
			apps[i] = withHook(a, (&slowApp{p: p}).admit)
		}
	}
	return apps
}

// admit is the admission check that causes the delay. An application has only one, so it also calls [process.diverge].
func (a *slowApp) admit(ctx *chain.Context, tx chain.TxInfo) error {
	c, h := a.p.m.c, uint64(ctx.Height())
	if c.slowBackfill.Load() && h+slowCheckpointBlocks < c.highest.Load() && a.delayed.Swap(h) != h {
		wait.Sleep(a.p.ctx, slowReplay)
	}
	if a.p.m.slowExecution.Load() && h <= c.highest.Load() && a.delayed.Swap(h) != h {
		wait.Sleep(a.p.ctx, stalledReplay)
	}
	if d := a.p.m.replayTime.Load(); d > 0 && h <= c.highest.Load() && a.delayed.Swap(h) != h {
		wait.Sleep(a.p.ctx, time.Duration(d))
	}
	return a.p.diverge(ctx, tx)
}

var errSlowBackfill = errors.New("batch is too large for a slow backfill")

// slowArchive is the source of a machine's backfill. It is slow while cluster.slowBackfill is set.
type slowArchive struct {
	catchup.Archive
	m *machine
}

func (m *machine) wrapArchive(a catchup.Archive) catchup.Archive { return slowArchive{a, m} }

// OldBlocks implements catchup.Archive.
func (a slowArchive) OldBlocks(ctx context.Context, from, to block.Height) iter.Seq2[block.Final, error] {
	a.m.blocks.check()
	if a.m.c.slowBackfill.Load() {
		if to-from >= slowBatch { // the backfill retries with a smaller batch
			return func(yield func(block.Final, error) bool) { yield(block.Final{}, errSlowBackfill) }
		}
		wait.Sleep(ctx, slowDelay)
	}
	return a.Archive.OldBlocks(ctx, from, to)
}

// backfilled reports whether all nodes and replicas serve every block, with its events, from their own stores.
func (c *cluster) backfilled() bool {
	return !slices.ContainsFunc(c.all(), func(m *machine) bool {
		s := m.server()
		return s == nil || s.FinalChain().Store().Base() > 1
	})
}
