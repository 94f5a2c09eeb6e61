package fairshare

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// Gate bounds how much work of each client runs at the same time. Further work of that client waits, in its order. So
// a queue behind the gate, such as that of the processor, holds little of any one client. It is safe for concurrent
// use.
type Gate struct {
	units int64

	mu      sync.Mutex
	clients map[Client]*gateClient
}

type gateClient struct {
	running *semaphore.Weighted
	calls   int // that run or wait
}

// NewGate returns a gate that lets so many units of each client through.
func NewGate(units int) *Gate { return &Gate{units: int64(units), clients: map[Client]*gateClient{}} }

// Enter waits until the client of ctx may run size more units. Work that is larger than the gate runs alone. The error
// is that of ctx. Otherwise the caller must call leave, and may do so more than once.
func (g *Gate) Enter(ctx context.Context, size int) (leave func(), err error) {
	id, units := ClientFrom(ctx), min(int64(size), g.units)
	c := g.count(id, 1)
	if err := c.running.Acquire(ctx, units); err != nil {
		g.count(id, -1)
		return nil, err
	}
	return sync.OnceFunc(func() {
		c.running.Release(units)
		g.count(id, -1)
	}), nil
}

// count adds to the calls of a client.
func (g *Gate) count(id Client, n int) *gateClient {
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

// Semaphore bounds how many calls run at the same time. A client waits for no more slots than there are, so the next
// free slot goes to another client if one waits. It is safe for concurrent use.
type Semaphore struct {
	gate  *Gate
	taken *semaphore.Weighted
	count int64
}

// NewSemaphore returns a semaphore with count slots.
func NewSemaphore(count int) *Semaphore {
	return &Semaphore{gate: NewGate(count), taken: semaphore.NewWeighted(int64(count)), count: int64(count)}
}

// Take waits for a slot for the client of ctx. The error is that of ctx. Otherwise the caller must call free once.
func (s *Semaphore) Take(ctx context.Context) (free func(), err error) {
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

// Close waits until all slots are free, and keeps them. The error is that of ctx.
func (s *Semaphore) Close(ctx context.Context) error { return s.taken.Acquire(ctx, s.count) }
