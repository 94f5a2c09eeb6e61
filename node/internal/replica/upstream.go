package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// viewTimeout is how long the replica waits for a cluster status from a processor before it switches to another
	// processor.
	viewTimeout = 800 * time.Millisecond
	// viewRetryDelay is the delay before trying again after all processors have failed.
	viewRetryDelay = 100 * time.Millisecond
	// staleViewInterval is how often a replica that is cut off sends its cluster status to its own subscribers.
	staleViewInterval = 500 * time.Millisecond
	// preferInterval is how often the replica switches transaction submission back to the processor whose events it is
	// watching. If that processor stays slow, each switch causes a few transactions to be sent twice.
	preferInterval = 3 * time.Second
)

// clusterView is the state of the cluster as a processor reports it.
type clusterView struct {
	api.Cluster
	at      time.Time    // when the report was received
	readyAt time.Time    // when the latest report from a ready processor was received
	highest block.Height // the highest final height of any member
	// prunedBelow is the highest base of any member. All members store the blocks from this height on.
	prunedBelow block.Height
}

// upstream holds this replica's view of the cluster, and its API clients for the processors. It is safe for concurrent
// use.
type upstream struct {
	http    *http.Client
	clients map[string]*client.Client // one client per processor URL
	reads   *client.Client            // client for reads; uses all processors, preferring the leader
	txs     *client.Client            // client for transactions; uses all processors

	latest  pubsub.Value[clusterView]
	refusal atomic.Pointer[api.Error] // why this replica's token was refused; cleared by the next view
	failure atomic.Pointer[error]     // why the latest connection to a processor failed; cleared by the next view

	// submitDenied is set while the processors refuse transactions because this replica lacks a suitable token.
	submitDenied atomic.Bool

	leaderSeenAt time.Time // when a view last showed a leader; only watchProcessors uses it
}

// newUpstream creates the API clients for the processors at urls. They send their requests through http.
func newUpstream(urls []string, chain client.Chain, http *http.Client) (*upstream, error) {
	u := &upstream{http: http, clients: map[string]*client.Client{}}
	quick := client.Options{
		HTTP: http, Chain: chain, AttemptTimeout: indexTimeout,
		BackoffMin: 10 * time.Millisecond,
		BackoffMax: 200 * time.Millisecond, StreamIdleTimeout: viewTimeout,
	}
	watching := quick
	watching.HTTP = new(*http)
	watching.HTTP.Transport = failureRecorder{u}
	var err error
	for _, url := range urls {
		if u.clients[url], err = client.New([]string{url}, watching); err != nil {
			return nil, fmt.Errorf("upstream: %w", err)
		}
	}
	if u.reads, err = client.New(urls, quick); err != nil {
		return nil, fmt.Errorf("upstream: %w", err)
	}
	if u.txs, err = client.New(urls, client.Options{HTTP: http, Chain: chain}); err != nil {
		return nil, fmt.Errorf("upstream: %w", err)
	}
	u.latest.Store(&clusterView{})
	return u, nil
}

// failureRecorder is a transport that records connection errors, because an event stream retries most of them silently.
type failureRecorder struct{ upstream *upstream }

// RoundTrip implements [http.RoundTripper].
func (f failureRecorder) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := f.upstream.http.Transport.RoundTrip(r)
	if err != nil && r.Context().Err() == nil {
		f.upstream.failure.Store(&err)
	}
	return resp, err
}

// CloseIdleConnections is called by [http.Client.CloseIdleConnections].
func (f failureRecorder) CloseIdleConnections() { f.upstream.http.CloseIdleConnections() }

func (u *upstream) close() {
	u.reads.Close()
	u.txs.Close()
	for _, c := range u.clients {
		c.Close()
	}
}

// view returns the most recently received cluster status, which is stale if no processor is responding.
func (u *upstream) view() *clusterView { return u.latest.Load() }

// awaitLeader waits until a recent cluster status shows a leader, for as long as a processor would wait. It returns
// false on timeout.
func (u *upstream) awaitLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, submit.NoLeaderTimeout)
	defer cancel()
	return u.latest.Wait(ctx, func(v *clusterView) bool { return v.Leader != "" && time.Since(v.at) <= maxViewAge })
}

// watchProcessors streams events from one processor at a time, moving to the next on failure, until ctx is canceled.
func (r *Replica) watchProcessors(ctx context.Context) {
	first := rand.IntN(len(r.cfg.Upstream)) // start at a random processor to spread the load from replicas
	for failed := 0; ctx.Err() == nil; {
		for i := range r.cfg.Upstream {
			url := r.cfg.Upstream[(first+i)%len(r.cfg.Upstream)]
			if r.watchProcessor(ctx, url) {
				failed = 0
				continue
			}
			failed++
			if failed >= len(r.cfg.Upstream) && !wait.Sleep(ctx, viewRetryDelay) {
				return
			}
		}
	}
}

// watchProcessor streams events from the processor at url. It returns when the processor sends no cluster status for
// viewTimeout, or reports twice in a row that it is not ready. The result is false if the processor was never ready or
// the stream failed.
func (r *Replica) watchProcessor(ctx context.Context, url string) (useful bool) {
	var probes sync.WaitGroup
	defer probes.Wait()
	streaming, cancel := context.WithCancel(ctx)
	defer cancel()
	patience := time.AfterFunc(viewTimeout, cancel)
	defer patience.Stop()
	wasReady := true
	var preferredAt time.Time
	for e, err := range r.upstream.clients[url].ClusterEvents(streaming) {
		if refusal, _ := errors.AsType[*api.Error](err); client.IsAuthError(err) {
			r.upstream.refusal.Store(refusal) // the health monitor reports the refusal
			return false
		}
		if err != nil {
			r.upstream.failure.Store(&err)
			r.log.Warn().Err(err).Str("upstream", url).Msg("failed to stream events from processor")
			return false
		}
		if e.Cluster != nil && e.Cluster.Leader != "" && time.Since(r.upstream.leaderSeenAt) > maxViewAge {
			// A recovery may have happened while this replica was stopped or cut off. Find out before the view makes
			// the replica ready, or starts a snapshot install.
			r.compareChains(ctx)
		}
		r.handleEvent(e)
		if e.Cluster == nil {
			continue
		}
		if e.Cluster.Leader != "" {
			r.upstream.leaderSeenAt = time.Now()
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
			r.upstream.txs.Prefer(url)
			if r.upstream.submitDenied.Load() || r.cfg.Token != "" && preferredAt.IsZero() {
				// A busy processor may take longer than viewTimeout to respond, so the events must not wait.
				probes.Go(func() { r.upstream.probeSubmit(streaming, url) })
			}
			preferredAt = time.Now()
		}
	}
	return useful
}

// probeSubmit updates submitDenied by posting an empty batch to the processor at url. A token that may watch the
// cluster does not necessarily have the submit scope, and a replica that is not ready gets no transactions to try.
func (u *upstream) probeSubmit(ctx context.Context, url string) {
	status := post(ctx, u.http, strings.TrimSuffix(url, "/")+"/v1/transactions", []byte("[]"))
	if status != 0 && status < http.StatusInternalServerError {
		u.submitDenied.Store(status == http.StatusUnauthorized || status == http.StatusForbidden)
	}
}

// handleEvent handles an event from a processor. Block events only raise the target height: the replica publishes its
// own block events as it executes the blocks.
func (r *Replica) handleEvent(e api.Event) {
	switch {
	case e.Block != nil:
		r.follower.raiseTargetHeight(e.Block.Height)
	case e.Cluster != nil:
		v := &clusterView{Cluster: *e.Cluster, at: time.Now(), highest: e.Cluster.Height}
		if v.readyAt = r.upstream.view().readyAt; v.Ready {
			v.readyAt = v.at
		}
		// Prefer the leader for reads only when it changes. A dead leader stays in the views for a while, and we must
		// not keep switching back to it.
		newLeader := v.Leader != r.upstream.view().Leader
		for i := range v.Members {
			m := &v.Members[i]
			v.highest = max(v.highest, m.Height)
			v.prunedBelow = max(v.prunedBelow, m.Base)
			if newLeader && m.ID == v.Leader {
				r.upstream.reads.Prefer(m.API)
			}
		}
		r.upstream.latest.Store(v)
		r.upstream.refusal.Store(nil)
		r.upstream.failure.Store(nil)
		r.publishView()
		r.follower.raiseTargetHeight(v.highest)
	case e.TxFailed != nil:
		r.fullNode.Events.Offer(e)
	default:
		r.fullNode.Events.Publish(e)
	}
}

// publishStaleViews calls [Replica.publishView] periodically while no processor responds, until ctx is canceled.
// Otherwise the leader history would keep extending the last term, and the cluster watchers would receive nothing.
func (r *Replica) publishStaleViews(ctx context.Context) {
	for range wait.Ticks(ctx, staleViewInterval, nil) {
		if time.Since(r.upstream.view().at) > maxViewAge {
			r.publishView()
		}
	}
}

// publishView updates the leader history, the health monitor and the cluster watchers from the latest view. If that
// view is stale, the leader's term ends at the time when the view arrived.
func (r *Replica) publishView() {
	r.publishMu.Lock()
	defer r.publishMu.Unlock()
	v := r.upstream.view()
	stale := time.Since(v.at) > maxViewAge
	if stale {
		r.fullNode.Leaders.Record("", core.Term(v.Term), v.at)
	} else {
		r.fullNode.Leaders.Record(v.Leader, core.Term(v.Term), v.at)
		for _, m := range v.Members {
			r.fullNode.Leaders.ApplyReport(&m.NodeReport, v.at.Add(-time.Duration(m.ReportAgeMs)*time.Millisecond))
		}
	}
	if _, cutOff := health.FindProblem(r.fullNode.Monitor.Problems(), api.ReasonIsolated); cutOff && !stale {
		r.fullNode.Monitor.CheckNow()
	}
	if r.watchers.Active() {
		c := r.Cluster()
		r.watchers.PublishLatest(&c)
	}
}
