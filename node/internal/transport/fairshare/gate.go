package fairshare

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// Gate limits how much work each client can run concurrently. A client's excess work waits in FIFO order, so no single
// client can fill a queue behind the gate, such as the processor's queue. Gate is safe for concurrent use.
type Gate struct {
	units int64

	mu      sync.Mutex
	clients map[Client]*gateClient
}

type gateClient struct {
	running *semaphore.Weighted
	calls   int // number of running or waiting calls
}

// NewGate returns a Gate that admits up to the given number of units per client at a time.
func NewGate(units int) *Gate { return &Gate{units: int64(units), clients: map[Client]*gateClient{}} }

// Enter blocks until ctx's client may run another size units of work. Work that exceeds the per-client limit is
// admitted once the client has nothing else running. Enter fails only with the context's error. On success the caller
// must call leave, which is idempotent.
func (g *Gate) Enter(ctx context.Context, size int) (leave func(), err error) {
	id, units := ClientFromContext(ctx), min(int64(size), g.units)
	c := g.addCalls(id, 1)
	if err := c.running.Acquire(ctx, units); err != nil {
		g.addCalls(id, -1)
		return nil, err
	}
	return sync.OnceFunc(func() {
		c.running.Release(units)
		g.addCalls(id, -1)
	}), nil
}

// addCalls adjusts a client's number of calls by n. It creates the client's entry on demand and deletes it when the
// number drops to zero.
func (g *Gate) addCalls(id Client, n int) *gateClient {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.clients[id]
	if c == nil {
		c = &gateClient{running: semaphore.NewWeighted(g.units)}
		g.clients[id] = c
	}
	if c.calls += n; c.calls == 0 {
		delete(g.clients, id)
	}
	return c
}

// Semaphore limits the total number of concurrent calls. No client can hold or queue for more slots than the semaphore
// has, so if another client is waiting, that client gets the next free slot. Semaphore is safe for concurrent use.
type Semaphore struct {
	gate  *Gate
	taken *semaphore.Weighted
	count int64
}

// NewSemaphore returns a semaphore with count slots.
func NewSemaphore(count int) *Semaphore {
	return &Semaphore{gate: NewGate(count), taken: semaphore.NewWeighted(int64(count)), count: int64(count)}
}

// Acquire blocks until it acquires a slot for ctx's client. It fails only with the context's error. On success the
// caller must call free exactly once.
func (s *Semaphore) Acquire(ctx context.Context) (free func(), err error) {
	leave, err := s.gate.Enter(ctx, 1)
	if err != nil {
		return nil, err
	}
	if err := s.taken.Acquire(ctx, 1); err != nil {
		leave()
		return nil, err
	}
	return func() {
		s.taken.Release(1)
		leave()
	}, nil
}

// Close waits until all slots are free and then holds them permanently, so that no further calls can start. It fails
// only with the context's error.
func (s *Semaphore) Close(ctx context.Context) error { return s.taken.Acquire(ctx, s.count) }
