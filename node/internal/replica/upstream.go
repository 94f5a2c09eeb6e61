package replica

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/submit"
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

// probeSubmit updates submitDenied by posting an empty batch to the processor at url. A token that may watch the
// cluster does not necessarily have the submit scope, and a replica that is not ready gets no transactions to try.
func (u *upstream) probeSubmit(ctx context.Context, url string) {
	status := post(ctx, u.http, strings.TrimSuffix(url, "/")+"/v1/transactions", []byte("[]"))
	if status != 0 && status < http.StatusInternalServerError {
		u.submitDenied.Store(status == http.StatusUnauthorized || status == http.StatusForbidden)
	}
}

// UpgradeStatus fetches the upgrade status from a processor.
func (u *upstream) UpgradeStatus(ctx context.Context) (api.Upgrade, error) {
	status, err := u.txs.Upgrade(ctx) // the timeout of u.reads is too short for this request
	if err != nil {
		return api.Upgrade{}, submitError(err)
	}
	return status, nil
}
