package replica

import (
	"context"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// indexTimeout is the timeout for a single read index request.
const indexTimeout = time.Second

// readIndexBatcher asks a processor for the height that a linearizable read must include. Reads that are waiting at the
// same time share one request, but a read never uses a request that was sent before the read started. It is safe for
// concurrent use.
type readIndexBatcher struct {
	leader interface {
		fetchReadIndex(ctx context.Context) (block.Height, error)
	}

	mu       sync.Mutex
	inFlight bool
	next     *readIndexRound // shared by the reads waiting for the next request; nil if there are none
}

// readIndexRound is one shared read index request. height and err are valid once done is closed.
type readIndexRound struct {
	done   chan struct{}
	height block.Height
	err    error
}

// get returns a height that includes everything that was final on any node before the call.
func (r *readIndexBatcher) get(ctx context.Context) (block.Height, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &readIndexRound{done: make(chan struct{})}
	}
	round := r.next
	if !r.inFlight {
		r.inFlight = true
		go r.fetchLoop(context.WithoutCancel(ctx))
	}
	r.mu.Unlock()
	select {
	case <-round.done:
		return round.height, round.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// fetchLoop sends read index requests, one at a time, until no more reads are waiting.
func (r *readIndexBatcher) fetchLoop(ctx context.Context) {
	for {
		r.mu.Lock()
		round := r.next
		r.next = nil
		r.inFlight = round != nil
		r.mu.Unlock()
		if round == nil {
			return
		}
		bounded, cancel := context.WithTimeout(ctx, indexTimeout)
		round.height, round.err = r.leader.fetchReadIndex(bounded)
		cancel()
		close(round.done)
	}
}
