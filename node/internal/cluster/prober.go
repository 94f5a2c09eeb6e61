package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/wait"
)

// probePause is the time between two tests of the network while there is a suspicion.
const probePause = 5 * time.Second

// Prober tests the network to the other members: for an operator, and by itself while the chain makes no progress. It
// is safe for concurrent use.
type Prober struct {
	election *driver.Node
	client   *peerapi.Client
	wake     chan struct{}

	mu        sync.Mutex
	largeLost map[string]int // in how many tests in a row, by id
}

// NewProber returns a Prober without results.
func NewProber(election *driver.Node, client *peerapi.Client) *Prober {
	return &Prober{election: election, client: client, wake: make(chan struct{}, 1)}
}

// Paths tests the ways to all other members at the same time. It takes some seconds if packets are lost.
func (p *Prober) Paths(ctx context.Context) []api.Path {
	others := slices.DeleteFunc(p.election.Members(), func(m driver.Member) bool { return m.Self })
	out := make([]api.Path, len(others))
	var tests sync.WaitGroup
	for i, m := range others {
		path := &out[i]
		*path = api.Path{To: string(m.ID), Addr: m.Addr}
		tests.Go(func() {
			result := p.election.Probe(ctx, m.ID)
			path.RTTMicros = result.RTT.Microseconds()
			path.Large = result.Large
			path.DatagramsBack = result.Datagrams
			if result.Err != nil {
				path.GossipError = result.Err.Error()
			}
		})
		tests.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, pollTimeout)
			defer cancel()
			if _, err := p.client.ChainIdentity(ctx, string(m.ID)); err != nil {
				path.PeerError = err.Error()
			}
		})
	}
	tests.Wait()
	return out
}

// Suspect asks for a test, because work does not get done.
func (p *Prober) Suspect() {
	wait.Wake(p.wake)
}

// LargeLost reports whether the last two tests found that only small packets pass between this node and a member. One
// test may meet a machine at the moment of its failure.
func (p *Prober) LargeLost(id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.largeLost[id] >= 2
}

// Run tests after Suspect, and again for as long as large packets are lost, until ctx ends.
func (p *Prober) Run(ctx context.Context) {
	lost := map[string]int{}
	for {
		select {
		case <-p.wake:
		case <-ctx.Done():
			return
		}
		before, pause := lost, probePause
		lost = map[string]int{}
		for _, path := range p.Paths(ctx) {
			if path.GossipError == "" && !path.Large {
				lost[path.To] = before[path.To] + 1
				p.Suspect()
			}
			if lost[path.To] == 1 {
				pause = time.Millisecond // the second test follows at once
			}
		}
		p.mu.Lock()
		p.largeLost = lost
		p.mu.Unlock()
		wait.Sleep(ctx, pause)
	}
}
