package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// viewPatience is how long a processor may be silent before the replica turns to another one.
	viewPatience = 800 * time.Millisecond
	// viewRetry is the pause after all processors have failed.
	viewRetry = 100 * time.Millisecond
	// preferEvery is how often the transactions return to the watched processor. If that stays slow, each return has a
	// few of them sent twice.
	preferEvery = 3 * time.Second
)

// view is the state of the cluster as a processor reports it.
type view struct {
	api.Cluster
	at      time.Time    // when it arrived
	highest block.Height // the greatest final height of any member
}

// upstream owns this replica's view of the cluster, and the clients of the processors' APIs. Safe for concurrent
// use.
type upstream struct {
	each  map[string]*client.Client // one for each URL
	reads *client.Client            // of all; it begins with the leader
	txs   *client.Client            // of all

	newest  pubsub.Value[view]
	refusal atomic.Pointer[api.Error] // of this replica's token; nil since the last view
}

// newUpstream returns clients of the processors at urls. Their requests are sent by http.
func newUpstream(urls []string, chain client.Chain, http *http.Client) (*upstream, error) {
	u := &upstream{each: map[string]*client.Client{}}
	quick := client.Options{
		HTTP: http, Chain: chain, AttemptTimeout: indexTimeout,
		BackoffMin: 10 * time.Millisecond,
		BackoffMax: 200 * time.Millisecond, StreamSilence: viewPatience,
	}
	var err error
	for _, url := range urls {
		if u.each[url], err = client.New([]string{url}, quick); err != nil {
			return nil, fmt.Errorf("upstream: %w", err)
		}
	}
	if u.reads, err = client.New(urls, quick); err != nil {
		return nil, fmt.Errorf("upstream: %w", err)
	}
	if u.txs, err = client.New(urls, client.Options{HTTP: http, Chain: chain}); err != nil {
		return nil, fmt.Errorf("upstream: %w", err)
	}
	u.newest.Store(&view{})
	return u, nil
}

func (u *upstream) close() {
	u.reads.Close()
	u.txs.Close()
	for _, c := range u.each {
		c.Close()
	}
}

// view returns the newest view of the cluster. It is old if no processor answers.
func (u *upstream) view() *view { return u.newest.Load() }

// awaitLeader waits as long as a processor would for a leader, and reports whether a recent view names one.
func (u *upstream) awaitLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, submit.NoLeaderAfter)
	defer cancel()
	return u.newest.Wait(ctx, func(v *view) bool { return v.Leader != "" && time.Since(v.at) <= readyAge })
}

// watchAll reads the events of one processor after the other until ctx ends.
func (r *Replica) watchAll(ctx context.Context) {
	first := rand.IntN(len(r.cfg.Upstream)) // spreads the replicas over the processors
	for failed := 0; ctx.Err() == nil; {
		for i := range r.cfg.Upstream {
			url := r.cfg.Upstream[(first+i)%len(r.cfg.Upstream)]
			if r.watch(ctx, url) {
				failed = 0
				continue
			}
			failed++
			if failed >= len(r.cfg.Upstream) && !wait.Sleep(ctx, viewRetry) {
				return
			}
		}
	}
}

// watch reads the events of a processor until that is silent for viewPatience, or has no leader in two views in a row.
// It returns false if the processor was of no use.
func (r *Replica) watch(ctx context.Context, url string) (useful bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	patience := time.AfterFunc(viewPatience, cancel)
	defer patience.Stop()
	hadLeader := true
	var preferredAt time.Time
	for e, err := range r.upstream.each[url].ClusterEvents(ctx) {
		if refusal, _ := errors.AsType[*api.Error](err); client.RefusesToken(err) {
			r.upstream.refusal.Store(refusal) // the monitor reports it
			return false
		}
		if err != nil {
			r.log.Warn().Err(err).Str("upstream", url).Msg("a processor gives no events")
			return false
		}
		r.receive(e)
		if e.Cluster == nil {
			continue
		}
		hasLeader := e.Cluster.Leader != ""
		if !hasLeader && !hadLeader {
			break // an election is shorter than the time between two views, so this processor is probably cut off
		}
		hadLeader = hasLeader
		if hasLeader {
			patience.Reset(viewPatience)
			useful = true
		}
		if hasLeader && time.Since(preferredAt) >= preferEvery {
			// Only the watched processor reports the failures of its transactions here. The client may have left it
			// after one slow answer. A dead processor sends no views, and so is not preferred again.
			r.upstream.txs.Prefer(url)
			preferredAt = time.Now()
		}
	}
	return useful
}

// receive handles an event of a processor. Block events of this node come from its own chain.
func (r *Replica) receive(e api.Event) {
	switch {
	case e.Block != nil:
		r.follower.want(e.Block.Height)
	case e.Cluster != nil:
		v := &view{Cluster: *e.Cluster, at: time.Now(), highest: e.Cluster.Height}
		// Only a new leader is preferred. A dead one stays in the views for a while, and must not be asked first again.
		newLeader := v.Leader != r.upstream.view().Leader
		for i := range v.Members {
			m := &v.Members[i]
			v.highest = max(v.highest, m.Height)
			if newLeader && m.ID == v.Leader {
				r.upstream.reads.Prefer(m.API)
			}
		}
		r.upstream.newest.Store(v)
		r.upstream.refusal.Store(nil)
		r.viewed(v)
		r.follower.want(v.highest)
	case e.TxFailed != nil:
		r.base.Events.Offer(e)
	default:
		r.base.Events.Publish(e)
	}
}

// viewed publishes a new view of the cluster.
func (r *Replica) viewed(v *view) {
	r.base.Leaders.Record(v.Leader, core.Term(v.Term), v.at)
	for _, m := range v.Members {
		r.base.Leaders.SetReason(core.Term(m.Term), m.LeaderReason)
	}
	if _, cutOff := health.Find(r.base.Monitor.Problems(), api.ReasonCutOff); cutOff {
		r.base.Monitor.CheckNow()
	}
	if r.watchers.Active() {
		c := r.Cluster()
		r.watchers.PublishLatest(&c)
	}
}
