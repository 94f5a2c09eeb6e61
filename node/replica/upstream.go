package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/node/peerapi"
)

const (
	// viewPatience is how long a processor may be silent, or without a leader, before the replica turns to another one.
	viewPatience = time.Second
	// viewRetry is the pause after all processors have failed.
	viewRetry = 100 * time.Millisecond
)

// view is the state of the cluster as a processor reports it.
type view struct {
	wire.Cluster
	at      time.Time    // when it arrived
	highest block.Height // the greatest final height of any member
}

// upstream owns what this replica knows of the cluster, and the clients of the processors' APIs. Safe for concurrent
// use.
type upstream struct {
	each  map[string]*client.Client // one for each URL
	urls  []string
	reads *client.Client // of all; it begins with the leader
	txs   *client.Client // of all
	log   zerolog.Logger
	// publish receives the events about leaders, members and transactions, final receives heights, and viewed receives
	// each new view.
	publish func(api.Event)
	final   func(block.Height)
	viewed  func(*view)

	newest pubsub.Value[view]
}

// newUpstream returns clients of the processors at urls. Their requests are sent by http, nil for the default.
func newUpstream(urls []string, chain client.Chain, http *http.Client, log zerolog.Logger) (*upstream, error) {
	u := &upstream{urls: urls, each: map[string]*client.Client{}, log: log}
	quick := client.Options{
		HTTP: http, Chain: chain, Hedge: 200 * time.Millisecond, AttemptTimeout: indexTimeout,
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

// run reads the events of one processor after the other until ctx ends.
func (u *upstream) run(ctx context.Context) {
	first := rand.IntN(len(u.urls)) // spreads the replicas over the processors
	for failed := 0; ctx.Err() == nil; {
		for i := range u.urls {
			url := u.urls[(first+i)%len(u.urls)]
			if u.watch(ctx, url) {
				failed = 0
				continue
			}
			if failed++; failed < len(u.urls) {
				continue
			}
			select {
			case <-time.After(viewRetry):
			case <-ctx.Done():
				return
			}
		}
	}
}

// watch reads the events of a processor until that is silent, or without a leader, for viewPatience. It returns false
// if the processor was of no use.
func (u *upstream) watch(ctx context.Context, url string) (useful bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	patience := time.AfterFunc(viewPatience, cancel)
	defer patience.Stop()
	for e, err := range u.each[url].ClusterEvents(ctx) {
		if err != nil {
			u.log.Warn().Err(err).Str("upstream", url).Msg("a processor gives no events")
			return false
		}
		if e.Cluster != nil && e.Cluster.Leader != "" {
			patience.Reset(viewPatience)
			if !useful {
				u.txs.Prefer(url) // so that the events of its transactions arrive here
			}
			useful = true
		}
		u.receive(e)
	}
	return useful
}

// receive handles an event of a processor. Block events of this node come from its own chain.
func (u *upstream) receive(e wire.Event) {
	switch {
	case e.Block != nil:
		u.final(e.Block.Height)
	case e.Cluster != nil:
		v := &view{Cluster: *e.Cluster, at: time.Now(), highest: e.Cluster.Height}
		for i := range v.Members {
			m := &v.Members[i]
			v.highest = max(v.highest, m.Height)
			if m.ID == v.Leader {
				u.reads.Prefer(m.API)
			}
		}
		u.newest.Store(v)
		u.viewed(v)
		u.final(v.highest)
	default:
		u.publish(e)
	}
}

// view returns the newest view of the cluster. It is old if no processor answers.
func (u *upstream) view() *view { return u.newest.Load() }

// base returns the first height of a processor's gapless range of blocks.
func (u *upstream) base(ctx context.Context) (block.Height, error) {
	s, err := u.reads.Status(ctx)
	return s.Base, err
}

// receipt asks the processor at url for a transaction that is not in the blocks of this node. fetch returns the
// verified block of a height, which proves the answer.
func (u *upstream) receipt(ctx context.Context, url string, tx block.Hash,
	fetch func(context.Context, block.Height) (block.Final, error)) (
	peerapi.ReceiptAnswer, error,
) {
	status, err := u.each[url].Status(ctx) // before the look-up, which may miss blocks that become final during it
	if err != nil {
		return peerapi.ReceiptAnswer{}, err
	}
	r, err := u.each[url].Receipt(ctx, tx)
	if client.IsCode(err, wire.CodeNotFound) {
		return peerapi.ReceiptAnswer{Base: 1, Height: status.Height}, nil // it has asked the other members
	}
	if err != nil {
		return peerapi.ReceiptAnswer{}, err
	}
	f, err := fetch(ctx, r.Height)
	if err != nil {
		return peerapi.ReceiptAnswer{}, fmt.Errorf("verify the receipt: %w", err)
	}
	if f.Block.Hash() != r.BlockHash || int(r.Index) >= len(f.Block.Txs) || f.Block.Txs[r.Index].Hash() != tx {
		u.log.Error().Str("upstream", url).Stringer("tx", tx).Uint64("height",
			uint64(r.Height)).Msg("a processor gave a wrong receipt")
		return peerapi.ReceiptAnswer{}, errors.New("the block does not have the transaction")
	}
	r.Events = ""
	return peerapi.ReceiptAnswer{Receipt: r, Found: true, Base: 1, Height: max(status.Height, r.Height)}, nil
}
