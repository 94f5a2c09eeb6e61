package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// maxDirectRequests is how many requests to a node may be in flight before further transactions are batched.
	maxDirectRequests = 8
	// batchLinger is the longest that a transaction waits for a batch to fill. Waiting for an in-flight request to
	// finish is not enough, because the transactions in those requests may themselves be waiting for this one's nonce.
	batchLinger = time.Millisecond
)

// batcher combines concurrent submissions to one URL into batches. It is safe for concurrent use.
type batcher struct {
	client *Client
	url    string

	mu      sync.Mutex
	running int           // number of requests in flight
	next    *pendingBatch // the batch being filled, or nil
}

// pendingBatch is one batch of attempts. It is guarded by the gatherer's mutex until done is closed.
type pendingBatch struct {
	entries []*batchEntry
	size    int // total size of the members' bodies, in bytes
	timer   *time.Timer
	waiting int                // members that have not given up
	cancel  context.CancelFunc // cancels the request; nil until the batch is sent
	done    chan struct{}      // closed once the members' outcomes are set
}

// batchEntry is one attempt in a batch.
type batchEntry struct {
	request txRequest
	outcome Outcome
}

// send submits one transaction, either on its own or as part of a batch.
func (g *batcher) send(ctx context.Context, req txRequest) Outcome {
	list, m := g.join(req) //nolint:contextcheck // a batch is shared, and ends when its last call does
	if list == nil {
		defer g.onResponse() //nolint:contextcheck // as above
		return g.client.post(ctx, g.url, []txRequest{req})[0]
	}
	select {
	case <-list.done:
		return m.outcome
	case <-ctx.Done():
		return Outcome{Err: g.leave(list, m, ctx.Err())}
	}
}

// join adds a transaction to the next batch. It returns nil if the caller should send the transaction directly.
func (g *batcher) join(req txRequest) (*pendingBatch, *batchEntry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running < maxDirectRequests {
		g.running++
		return nil, nil
	}
	if g.next != nil && !fitsBatch(len(g.next.entries), g.next.size, req) {
		g.flush()
	}
	if g.next == nil {
		list := &pendingBatch{done: make(chan struct{})}
		list.timer = time.AfterFunc(batchLinger, func() {
			g.mu.Lock()
			defer g.mu.Unlock()
			if g.next == list {
				g.flush()
			}
		})
		g.next = list
	}
	m := &batchEntry{request: req}
	g.next.entries = append(g.next.entries, m)
	g.next.size += len(req.body)
	g.next.waiting++
	return g.next, m
}

// leave abandons an attempt and returns its error. The batch's request is canceled when its last member leaves.
func (g *batcher) leave(list *pendingBatch, m *batchEntry, cause error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	list.waiting--
	if list.cancel == nil {
		list.entries = slices.DeleteFunc(list.entries, func(other *batchEntry) bool { return other == m })
		list.size -= len(m.request.body)
		return fmt.Errorf("%w: %w", errNotSent, cause)
	}
	if list.waiting == 0 {
		list.cancel()
	}
	return cause
}

// onResponse records that a request has finished, and sends the pending batch if there is now room for it.
func (g *batcher) onResponse() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running--
	if g.next != nil && g.running < maxDirectRequests {
		g.flush()
	}
}

// flush sends the pending batch. The caller must hold g.mu.
func (g *batcher) flush() {
	list := g.next
	g.next = nil
	list.timer.Stop()
	if len(list.entries) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	list.cancel = cancel
	g.running++
	go func() {
		defer cancel()
		requests := make([]txRequest, len(list.entries))
		for i, m := range list.entries {
			requests[i] = m.request
		}
		for i, outcome := range g.client.post(ctx, g.url, requests) {
			list.entries[i].outcome = outcome
		}
		g.onResponse() //nolint:contextcheck // the next batch has its own context
		close(list.done)
	}()
}
