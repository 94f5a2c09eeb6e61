package sim

import (
	"context"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// This file tests the promise that a node that returns under sustained load becomes ready.

const (
	// sustainedInterval is the time between two probes of a sustained load. Each adds probeBytes to the state.
	sustainedInterval = 50 * time.Millisecond
	// sustainedGrowth is how many bytes per second that load adds to the state.
	sustainedGrowth = probeBytes * int(time.Second/sustainedInterval)
	// returningReplayTime is how long a returning node needs for a block. That is fast enough to catch up.
	returningReplayTime = 10 * time.Millisecond
	// minAbsence is long enough for a node to miss over 1,024 blocks. A node that misses fewer has fetched them all
	// by the time that it starts a download, and replays them regardless.
	minAbsence = 55 * time.Second
)

var returnKind = faultKind{"return-under-load", []int{1}, minAbsence, time.Minute, (*cluster).returnUnderLoad}

// returnUnderLoad keeps a follower down for a while. A real state is so large that the chain grows by thousands of
// blocks during a download. The simulated state is tiny, so in most runs the other nodes send it slowly instead.
func (c *cluster) returnUnderLoad(f *Fault, m, other *machine) {
	if !c.awaitStable() {
		return
	}
	if m.config == nil || m == c.leader() {
		m = other
	}
	c.catchUpUnderLoad(m, f.For, oneOf(f.random(), sustainedGrowth/4, sustainedGrowth/2, 8*sustainedGrowth))
}

// catchUpUnderLoad kills m under sustained load, and starts it again after the given time. The other processors send
// snapshots at a combined syncRate. m must become ready, and stay ready, while the load continues.
func (c *cluster) catchUpUnderLoad(m *machine, away time.Duration, syncRate int) {
	others := c.processorsExcept(m)
	defer c.limitSyncRate(others, syncRate/len(others))()
	defer c.sustainLoad(others[0])()
	m.kill(false)
	time.Sleep(away)
	m.replayTime.Store(int64(returningReplayTime))
	defer m.replayTime.Store(0)
	m.start()
	readySince := time.Now()
	c.await(m.id+" becomes ready under sustained load", func() bool {
		if !allReady([]*machine{m}) {
			readySince = time.Now()
		}
		return time.Since(readySince) >= readyFor
	})
}

// limitSyncRate sets the sync.rate of the given running processors, until restore is called.
func (c *cluster) limitSyncRate(on []*machine, bytesPerSecond int) (restore func()) {
	set := func(rate func(*machine) int) {
		for _, m := range on {
			if n := m.node(); n != nil {
				n.SetSyncRate(rate(m))
			}
		}
	}
	set(func(*machine) int { return bytesPerSecond })
	return func() { set(func(m *machine) int { return m.config.Sync.Rate }) }
}

// sustainLoad submits a probe to m every sustainedInterval, until stop is called.
func (c *cluster) sustainLoad(m *machine) (stop func()) {
	running, cancel := context.WithCancel(context.Background())
	var probes sync.WaitGroup
	probes.Go(func() {
		for wait.Sleep(running, sustainedInterval) {
			probes.Go(func() {
				ctx, cancel := context.WithTimeout(context.WithoutCancel(running), requestLimit)
				defer cancel()
				if s := m.server(); s != nil {
					_ = c.submitProbe(ctx, s) // the probe log records the outcome
				}
			})
		}
	})
	return func() {
		cancel()
		probes.Wait()
	}
}
