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

// pendingBatch is one batch of attempts. It is guarded by the batcher's mutex until done is closed.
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
func (b *batcher) send(ctx context.Context, req txRequest) Outcome {
	list, m := b.join(req) //nolint:contextcheck // a batch is shared, and ends when its last call does
	if list == nil {
		defer b.onResponse() //nolint:contextcheck // as above
		return b.client.post(ctx, b.url, []txRequest{req})[0]
	}
	select {
	case <-list.done:
		return m.outcome
	case <-ctx.Done():
		return Outcome{Err: b.leave(list, m, ctx.Err())}
	}
}

// join adds a transaction to the next batch. It returns nil if the caller should send the transaction directly.
func (b *batcher) join(req txRequest) (*pendingBatch, *batchEntry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.running < maxDirectRequests {
		b.running++
		return nil, nil
	}
	if b.next != nil && !fitsBatch(len(b.next.entries), b.next.size, req) {
		b.flush()
	}
	if b.next == nil {
		list := &pendingBatch{done: make(chan struct{})}
		list.timer = time.AfterFunc(batchLinger, func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			if b.next == list {
				b.flush()
			}
		})
		b.next = list
	}
	m := &batchEntry{request: req}
	b.next.entries = append(b.next.entries, m)
	b.next.size += len(req.body)
	b.next.waiting++
	return b.next, m
}

// leave abandons an attempt and returns its error. The batch's request is canceled when its last member leaves.
func (b *batcher) leave(list *pendingBatch, m *batchEntry, cause error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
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
func (b *batcher) onResponse() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.running--
	if b.next != nil && b.running < maxDirectRequests {
		b.flush()
	}
}

// flush sends the pending batch. The caller must hold g.mu.
func (b *batcher) flush() {
	list := b.next
	b.next = nil
	list.timer.Stop()
	if len(list.entries) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	list.cancel = cancel
	b.running++
	go func() {
		defer cancel()
		requests := make([]txRequest, len(list.entries))
		for i, m := range list.entries {
			requests[i] = m.request
		}
		for i, outcome := range b.client.post(ctx, b.url, requests) {
			list.entries[i].outcome = outcome
		}
		b.onResponse() //nolint:contextcheck // the next batch has its own context
		close(list.done)
	}()
}
