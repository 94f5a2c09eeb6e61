package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// networkProbeInterval is the delay between two network tests while a problem is suspected.
	networkProbeInterval = 5 * time.Second
	// routineProbeInterval is the additional delay otherwise. A link that drops only large packets appears to work
	// until the first large block depends on it.
	routineProbeInterval = 30 * time.Second
)

// Prober tests the network paths to the other members, at an operator's request, periodically, and when the chain stops
// making progress. It is safe for concurrent use.
type Prober struct {
	election *driver.Node
	client   *peerapi.Client
	wake     chan struct{}

	mu        sync.Mutex
	largeLost map[string]int // consecutive tests in which large packets were lost, by member id
}

// NewProber returns a Prober that has not run any test yet.
func NewProber(election *driver.Node, client *peerapi.Client) *Prober {
	return &Prober{election: election, client: client, wake: make(chan struct{}, 1)}
}

// ProbePaths tests the network paths to all other members in parallel. It takes several seconds if packets are being
// lost.
func (p *Prober) ProbePaths(ctx context.Context) []adminapi.Path {
	others := slices.DeleteFunc(p.election.Members(), func(m driver.Member) bool { return m.Self })
	out := make([]adminapi.Path, len(others))
	var tests sync.WaitGroup
	for i, m := range others {
		tests.Go(func() { out[i] = p.probePath(ctx, m) })
	}
	tests.Wait()
	return out
}

func (p *Prober) probePath(ctx context.Context, m driver.Member) adminapi.Path {
	result := p.election.Probe(ctx, m.ID)
	path := adminapi.Path{
		To: string(m.ID), Addr: m.Addr, RTTMicros: result.RTT.Microseconds(), LargePacketsOK: result.Large,
	}
	err := result.Err
	// Test the peer link too. It cannot work without large packets, and in that case its error would hide the cause.
	if result.Large {
		ctx, cancel := context.WithTimeout(ctx, pollTimeout)
		defer cancel()
		_, err = p.client.ChainIdentity(ctx, string(m.ID))
	}
	if err != nil {
		path.Error = err.Error()
	}
	return path
}

// TriggerProbe makes Run test the network. Call it when the node is not making progress.
func (p *Prober) TriggerProbe() {
	wait.Wake(p.wake)
}

// LargePacketsLost reports whether the last two tests both found that only small packets get through between this node
// and member id. A single test is not conclusive, because the machine may have failed in the middle of it.
func (p *Prober) LargePacketsLost(id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.largeLost[id] >= 2
}

// Run tests the network periodically and after each call to [Prober.TriggerProbe], and repeats the test for as long as
// large packets are being lost. It returns when ctx is canceled.
func (p *Prober) Run(ctx context.Context) {
	lost := map[string]int{}
	for {
		select {
		case <-p.wake:
		case <-time.After(routineProbeInterval):
		case <-ctx.Done():
			return
		}
		before, pause := lost, networkProbeInterval
		lost = map[string]int{}
		for _, path := range p.ProbePaths(ctx) {
			if path.Error == "" && !path.LargePacketsOK {
				lost[path.To] = before[path.To] + 1
				p.TriggerProbe()
			}
			if lost[path.To] == 1 {
				pause = time.Millisecond // confirm with a second test immediately
			}
		}
		p.mu.Lock()
		p.largeLost = lost
		p.mu.Unlock()
		wait.Sleep(ctx, pause)
	}
}
