package replica

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// watcher streams events from the processors, and passes them on to the other components.
type watcher struct {
	cfg      *Config
	fullNode *fullnode.Node
	upstream *upstream
	fork     *forkDetector
	follower *follower
	status   *statusReporter

	leaderSeenAt time.Time // when a view last showed a leader
}

// run streams events from one processor at a time, moving to the next on failure, until ctx is canceled.
func (w *watcher) run(ctx context.Context) {
	first := rand.IntN(len(w.cfg.Upstream)) // start at a random processor to spread the load from replicas
	for failed := 0; ctx.Err() == nil; {
		for i := range w.cfg.Upstream {
			url := w.cfg.Upstream[(first+i)%len(w.cfg.Upstream)]
			if w.watchProcessor(ctx, url) {
				failed = 0
				continue
			}
			failed++
			if failed >= len(w.cfg.Upstream) && !wait.Sleep(ctx, viewRetryDelay) {
				return
			}
		}
	}
}

// watchProcessor streams events from the processor at url. It returns when the processor sends no cluster status for
// viewTimeout, or reports twice in a row that it is not ready. The result is false if the processor was never ready or
// the stream failed.
func (w *watcher) watchProcessor(ctx context.Context, url string) (useful bool) {
	var probes sync.WaitGroup
	defer probes.Wait()
	streaming, cancel := context.WithCancel(ctx)
	defer cancel()
	patience := time.AfterFunc(viewTimeout, cancel)
	defer patience.Stop()
	wasReady := true
	var preferredAt time.Time
	for e, err := range w.upstream.clients[url].ClusterEvents(streaming) {
		if refusal, _ := errors.AsType[*api.Error](err); client.IsAuthError(err) {
			w.upstream.refusal.Store(refusal) // the health monitor reports the refusal
			return false
		}
		if err != nil {
			w.upstream.failure.Store(&err)
			w.cfg.Logger.Warn().Err(err).Str("upstream", url).Msg("failed to stream events from processor")
			return false
		}
		if e.Cluster != nil && e.Cluster.Leader != "" && time.Since(w.leaderSeenAt) > maxViewAge {
			// A recovery may have happened while this replica was stopped or cut off. Find out before the view makes
			// the replica ready, or starts a snapshot install.
			w.fork.compareChains(ctx)
		}
		w.handleEvent(e)
		if e.Cluster == nil {
			continue
		}
		if e.Cluster.Leader != "" {
			w.leaderSeenAt = time.Now()
		}
		ready := e.Cluster.Ready
		if !ready && !wasReady {
			// An election takes less time than the interval between two views, so this processor is probably
			// partitioned, or behind.
			break
		}
		wasReady = ready
		if ready {
			patience.Reset(viewTimeout)
			useful = true
		}
		if ready && time.Since(preferredAt) >= preferInterval {
			// Send transactions to the watched processor, because we receive failure events only from it. The API
			// client may have switched away after one slow response. A dead processor sends no views, so it is never
			// preferred again.
			w.upstream.txs.Prefer(url)
			if w.upstream.submitDenied.Load() || w.cfg.Token != "" && preferredAt.IsZero() {
				// A busy processor may take longer than viewTimeout to respond, so the events must not wait.
				probes.Go(func() { w.upstream.probeSubmit(streaming, url) })
			}
			preferredAt = time.Now()
		}
	}
	return useful
}

// handleEvent handles an event from a processor. Block events only raise the target height: the replica publishes its
// own block events as it executes the blocks.
func (w *watcher) handleEvent(e api.Event) {
	switch {
	case e.Block != nil:
		w.follower.raiseTargetHeight(e.Block.Height)
	case e.Cluster != nil:
		v := &clusterView{Cluster: *e.Cluster, at: time.Now(), highest: e.Cluster.Height}
		if v.readyAt = w.upstream.view().readyAt; v.Ready {
			v.readyAt = v.at
		}
		// Prefer the leader for reads only when it changes. A dead leader stays in the views for a while, and we must
		// not keep switching back to it.
		newLeader := v.Leader != w.upstream.view().Leader
		for i := range v.Members {
			m := &v.Members[i]
			v.highest = max(v.highest, m.Height)
			v.prunedBelow = max(v.prunedBelow, m.Base)
			if newLeader && m.ID == v.Leader {
				w.upstream.reads.Prefer(m.API)
			}
		}
		w.upstream.latest.Store(v)
		w.upstream.refusal.Store(nil)
		w.upstream.failure.Store(nil)
		w.status.publishView()
		w.follower.raiseTargetHeight(v.highest)
	case e.TxFailed != nil:
		w.fullNode.Events.Offer(e)
	default:
		w.fullNode.Events.Publish(e)
	}
}
