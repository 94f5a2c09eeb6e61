package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// pingInterval is the interval between pings. It is deliberately not a multiple of Linux's 100 ms CPU quota period,
	// so that the pings sample every phase of that period.
	pingInterval = 190 * time.Millisecond
	pingTimeout  = 2 * time.Second
	pingWindow   = 4 * time.Second
	// idleTicks is the number of ticks between pings on an idle node. It is small enough that pingWindow still
	// contains a few pings.
	idleTicks = 7
	// idleJitter is the jitter above which an idle node returns to the full ping rate. It is far below the jitter that
	// marks a node as slow, so that decision is never based on just a few pings.
	idleJitter = 10 * time.Millisecond
	// maxJitter caps the measured jitter at the delay caused by one lost packet. Longer delays vary too much to be
	// compared.
	maxJitter = 200 * time.Millisecond
	// slowAfter is the number of ticks for which a node must lag behind the others before it is marked as slow, and
	// for which it must keep up before the mark is cleared. It is longer than pingWindow, so that one brief
	// disturbance is not enough.
	slowAfter = int(7 * time.Second / pingInterval)
	// slowFactor defines when a node lags behind: one of its measurements exceeds slowFactor times another voter's
	// measurement, plus a fixed margin.
	slowFactor = 3
	// yieldInterval is the minimum time between two leader changes caused by a slow leader.
	yieldInterval = 10 * time.Minute
	// minBandwidth is the minimum bandwidth that operating/hardware.md requires (10 Mbit/s), in bytes per second. On
	// such a link a ping may queue behind the node's own traffic. That part of the delay is discounted, because it says
	// nothing about the machine.
	minBandwidth = 10e6 / 8
	// The execution time per transaction is the median over the most recent blocks. All nodes execute the same blocks,
	// so their results are comparable.
	minBlocks, maxBlocks = 5, 15
	blockWindow          = time.Minute
)

// LatencyMonitor measures this node's network latency and execution time, and compares them with those reported by the
// other voters (PROTOCOL R22). Every node evaluates itself regardless of its role, so a slow leader is still marked as
// slow after it steps down, and the fastest voter is never marked as slow. It is safe for concurrent use.
type LatencyMonitor struct {
	cfg    LatencyConfig
	result atomic.Pointer[latencyResult]
	wake   chan struct{} // signals a sample that may make this node slow

	mu     sync.Mutex
	pings  map[string][]latencySample // by member
	blocks []latencySample            // execution time per transaction in recent blocks

	// These fields are used only by Run.
	traffic   uint64          // total bytes sent and received on the peer link, as of the last tick
	queued    []latencySample // for each tick, how long minBandwidth would need to drain that traffic
	behind    int             // ticks spent lagging minus ticks spent keeping up, clamped to [0, slowAfter]
	yielding  bool            // this node is the leader and has asked to be replaced
	lastYield time.Time       // when any member last gave up leadership for being slow
}

// LatencyConfig contains the settings and dependencies of a LatencyMonitor.
type LatencyConfig struct {
	ID string
	// LeadLast is set on a node that is intentionally small or distant. Such a node is never marked as slow.
	LeadLast bool
	Election interface{ Status() core.Status } // *driver.Node
	Link     interface{ Stats() peer.Stats }   // *peer.Link
	Client   *peerapi.Client
	Peers    *Reports
}

type latencySample struct {
	at   time.Time
	took time.Duration
}

// latencyResult is the outcome of one measurement tick. It is immutable once published.
type latencyResult struct {
	latency api.Latency
	// unexplained is latency.Jitter minus the time that pings may have spent queued behind this node's own traffic.
	// It is 0 if this node reaches only a bare majority.
	unexplained int64
	minRTT      map[string]time.Duration // by member
	slow        string                   // why this node is slow, or "" if it is not
	distant     bool                     // it is slow only because it is far from the other voters
	yields      bool                     // whether it should leave leadership to a faster node
	yielded     time.Time                // when it last gave up leadership for being slow
}

// NewLatencyMonitor returns a LatencyMonitor that has no measurements yet.
func NewLatencyMonitor(cfg LatencyConfig) *LatencyMonitor {
	return &LatencyMonitor{cfg: cfg, pings: map[string][]latencySample{}, wake: make(chan struct{}, 1)}
}

func (lm *LatencyMonitor) latestResult() *latencyResult {
	return cmp.Or(lm.result.Load(), &latencyResult{})
}

// SlowStatus returns the reason why this node is slow, or "" if it is not, and whether it should leave leadership to a
// faster node.
func (lm *LatencyMonitor) SlowStatus() (reason string, yields bool) {
	r := lm.latestResult()
	return r.slow, r.yields
}

// IsDistant reports whether this node leaves the leadership to others only because it is far from them. That is normal
// in a cluster that spans several sites, so it is not a health problem. A distant leader that must keep leading for now
// is reported as slow.
func (lm *LatencyMonitor) IsDistant() bool {
	r := lm.latestResult()
	return r.distant && r.yields
}

// Report returns the values for the Latency and SinceYieldMs fields of [api.NodeReport].
func (lm *LatencyMonitor) Report() (latency api.Latency, yieldedMs int64) {
	r := lm.latestResult()
	if !r.yielded.IsZero() {
		yieldedMs = max(1, time.Since(r.yielded).Milliseconds())
	}
	return r.latency, yieldedMs
}

// PipelineInterval returns the message interval that [driver.PipelineInterval] computes from the round-trip time to a
// majority of the voters.
func (lm *LatencyMonitor) PipelineInterval() time.Duration {
	return driver.PipelineInterval(fromMicros(lm.latestResult().latency.MinRTT))
}

// PipelineIntervalTo returns the message interval that [driver.PipelineInterval] computes from the round-trip time to
// member id.
func (lm *LatencyMonitor) PipelineIntervalTo(id string) time.Duration {
	return driver.PipelineInterval(lm.latestResult().minRTT[id])
}

// RecordExecution records how long it took to execute a block of txs transactions. txs must be at least 1.
func (lm *LatencyMonitor) RecordExecution(took time.Duration, txs int) {
	lm.mu.Lock()
	defer lm.mu.Unlock()
	lm.blocks = append(lm.blocks[max(0, len(lm.blocks)+1-maxBlocks):],
		latencySample{time.Now(), took / time.Duration(txs)})
	wait.Wake(lm.wake)
}

// Run periodically measures this node and compares it with the other voters, until ctx is canceled.
func (lm *LatencyMonitor) Run(ctx context.Context) {
	var pings sync.WaitGroup
	defer pings.Wait()
	tick := time.NewTicker(pingInterval)
	defer tick.Stop()
	var wake <-chan struct{} // nil unless the ticks between two pings are being skipped
	for ticks := 0; ; ticks++ {
		select {
		case due := <-tick.C:
			if ticks%idleTicks == 0 || !lm.isIdle() {
				for _, id := range lm.cfg.Client.Connected() {
					pings.Go(func() { lm.ping(ctx, id, due) })
				}
			}
			status := lm.cfg.Election.Status()
			r := lm.measure(status.Cfg, lm.cfg.Link.Stats(), time.Now())
			lm.compareWithPeers(r, &status, lm.cfg.Peers.freshReports(), time.Now())
			if ticks%idleTicks == 0 && lm.canSkipTicks() {
				ticks += idleTicks - 1
				tick.Reset(idleTicks * pingInterval)
				wake = lm.wake
			} else if wake != nil {
				tick.Reset(pingInterval)
				wake = nil
			}
		case <-wake:
			tick.Reset(pingInterval)
			wake = nil
		case <-ctx.Done():
			return
		}
	}
}

// isIdle reports whether the ping rate can be reduced, because there are no recent blocks and no recent ping was
// delayed. Each ping wakes up both nodes, which accounts for much of an idle cluster's work.
func (lm *LatencyMonitor) isIdle() bool {
	lm.mu.Lock()
	defer lm.mu.Unlock()
	return len(lm.blocks) == 0 && fromMicros(lm.latestResult().latency.Jitter) < idleJitter
}

// canSkipTicks reports whether Run may skip the ticks until the next ping. The node must be idle, and its measurements
// must be below the margins in slowReason, so that only a block or a delayed ping can make it lag behind another voter.
func (lm *LatencyMonitor) canSkipTicks() bool {
	rtt := fromMicros(lm.latestResult().latency.MinRTT)
	return lm.isIdle() && lm.behind == 0 && rtt > 0 && rtt < idleJitter && lm.queued[len(lm.queued)-1].took < idleJitter
}

// ping measures the round-trip time of a request over the peer link, where packet loss shows up as delay. The time is
// measured from when the ping was due, so it includes any time that this process spent waiting for a CPU.
func (lm *LatencyMonitor) ping(ctx context.Context, id string, due time.Time) {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if _, err := lm.cfg.Client.ChainIdentity(ctx, id); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return
	}
	lm.mu.Lock()
	defer lm.mu.Unlock()
	took := time.Since(due)
	lm.pings[id] = append(lm.pings[id], latencySample{due, took})
	if took >= idleJitter {
		wait.Wake(lm.wake)
	}
}

// measure computes this node's round-trip time, jitter and execution time from the recent samples.
func (lm *LatencyMonitor) measure(cfg core.Configuration, link peer.Stats, now time.Time) *latencyResult {
	traffic, queued := link.BytesIn+link.BytesOut, time.Duration(0)
	if lm.queued = samplesSince(lm.queued, now.Add(-pingWindow)); len(lm.queued) > 0 {
		last := lm.queued[len(lm.queued)-1]
		queued = max(0, last.took-now.Sub(last.at))
	}
	queued += time.Duration(float64(traffic-lm.traffic) / minBandwidth * float64(time.Second))
	lm.traffic, lm.queued = traffic, append(lm.queued, latencySample{now, min(queued, pingWindow)})
	lm.mu.Lock()
	defer lm.mu.Unlock()
	r := &latencyResult{minRTT: map[string]time.Duration{}}
	var shortest, jitters, unexplained []time.Duration // one entry for each other voter
	for id, pings := range lm.pings {
		if lm.pings[id] = samplesSince(pings, now.Add(-pingWindow)); len(lm.pings[id]) == 0 {
			delete(lm.pings, id)
			continue
		}
		times := sortedTimes(lm.pings[id])
		r.minRTT[id] = times[0]
		if cfg.IsVoter(core.NodeID(id)) {
			shortest, jitters = append(shortest, times[0]), append(jitters, jitter(times, times[0]))
			unexplained = append(unexplained, jitter(sortedTimes(lm.subtractQueueDelay(lm.pings[id])), times[0]))
		}
	}
	if others := cfg.Majority() - 1; others > 0 && len(shortest) >= others {
		r.latency.MinRTT, r.latency.Jitter = nthSmallestMicros(shortest, others-1), nthSmallestMicros(jitters, others-1)
		// With a bare majority, every leader needs all of the remaining voters, so a handover cannot avoid a lossy
		// machine. Two voters even measure the same link, and their jitter differs only by chance.
		if len(shortest) > others {
			r.unexplained = nthSmallestMicros(unexplained, others-1)
		}
	}
	if lm.blocks = samplesSince(lm.blocks, now.Add(-blockWindow)); len(lm.blocks) >= minBlocks {
		r.latency.Execution = nthSmallestMicros(sortedTimes(lm.blocks), len(lm.blocks)/2)
	}
	return r
}

// jitter returns how far the 90th percentile of times, which must be sorted, exceeds the shortest round trip. The
// result is capped at maxJitter.
func jitter(times []time.Duration, shortest time.Duration) time.Duration {
	return min(times[len(times)*9/10]-shortest, maxJitter)
}

// subtractQueueDelay returns a copy of pings, each reduced by the time that it may have spent queued behind this node's
// own traffic.
func (lm *LatencyMonitor) subtractQueueDelay(pings []latencySample) []latencySample {
	rest := slices.Clone(pings)
	for i, p := range pings {
		for _, q := range lm.queued {
			if !q.at.Before(p.at) && q.at.Sub(p.at) < 2*pingInterval { // traffic is counted one tick late
				rest[i].took = min(rest[i].took, p.took-q.took)
			}
		}
	}
	return rest
}

// samplesSince removes the samples taken before from.
func samplesSince(samples []latencySample, from time.Time) []latencySample {
	return slices.DeleteFunc(samples, func(s latencySample) bool { return s.at.Before(from) })
}

func sortedTimes(samples []latencySample) []time.Duration {
	times := make([]time.Duration, len(samples))
	for i, s := range samples {
		times[i] = s.took
	}
	slices.Sort(times)
	return times
}

// nthSmallestMicros sorts times and returns the element at index, in microseconds. The result is at least 1.
func nthSmallestMicros(times []time.Duration, index int) int64 {
	slices.Sort(times)
	return max(1, times[index].Microseconds())
}

func fromMicros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }

// compareWithPeers compares this node's measurements in r with the other members' reports, records in r whether this
// node is slow, and publishes r.
func (lm *LatencyMonitor) compareWithPeers(
	r *latencyResult, status *core.Status, reports map[string]api.NodeReport, now time.Time,
) {
	old := lm.latestResult()
	r.slow, r.distant, r.yielded = old.slow, old.distant, old.yielded
	local := r.latency
	local.Jitter = r.unexplained
	leads := status.Role == core.RoleLeader
	if leads && !slices.ContainsFunc(lm.queued, func(q latencySample) bool { return q.took < pingInterval }) {
		local.MinRTT = 0 // the leader's own blocks may have saturated the link for the whole window
	}
	reason, distant := "", false
	answering, able := false, false // answering: another voter has reported; able: it reported measurements
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		other := reports[id]
		at := now.Add(-time.Duration(other.SinceYieldMs) * time.Millisecond)
		if other.SinceYieldMs > 0 && at.After(lm.lastYield) {
			lm.lastYield = at
		}
		if !status.Cfg.IsVoter(core.NodeID(id)) {
			continue
		}
		answering, able = true, able || other.Latency != api.Latency{}
		// Compare only with a voter that is not itself slower than this node in some other respect.
		if reason == "" && other.Ready && slowReason(other.Latency, r.latency, "") == "" {
			reason = slowReason(local, other.Latency, id)
			distant = slowReason(api.Latency{Execution: local.Execution, Jitter: local.Jitter}, other.Latency, id) == ""
		}
	}
	switch {
	case answering && !able, lm.cfg.LeadLast, !status.Cfg.IsVoter(core.NodeID(lm.cfg.ID)):
		lm.behind = 0
	case reason != "":
		lm.behind = min(lm.behind+1, slowAfter)
	default:
		lm.behind = max(lm.behind-1, 0)
	}
	if lm.behind == 0 {
		r.slow, r.distant = "", false
	} else if lm.behind == slowAfter && (r.slow == "" || r.distant != distant) {
		r.slow, r.distant = reason, distant
	}
	if lm.yielding && !leads {
		r.yielded, lm.lastYield = now, now
	}
	// A slow leader stays fit during a pause, and for [yieldInterval] after slowness last moved the leadership (R22).
	stays := now.Sub(lm.lastYield) < yieldInterval || consensus.PausedUntil(status.Cfg) > now.UnixMilli()
	// A follower starts declining leadership halfway to being marked as slow, so that a slow leader does not hand over
	// to a node that is about to be marked as slow too.
	r.yields = r.slow != "" && (!leads || !stays) || !leads && lm.behind > slowAfter/2
	lm.yielding = r.yields && leads
	lm.result.Store(r)
}

// slowReason describes the first measurement in which local is much worse than other, or returns "" if there is none.
// id is the other node's id.
func slowReason(local, other api.Latency, id string) string {
	for _, f := range []struct {
		local, other int64
		margin       time.Duration
		text         string
	}{
		{local.Execution, other.Execution, 10 * time.Millisecond, "executing a transaction takes %s"},
		{
			local.Jitter, other.Jitter, 50 * time.Millisecond,
			"packet loss or CPU contention often causes delays of %s or more",
		},
		{local.MinRTT, other.MinRTT, 10 * time.Millisecond, "reaching a majority takes %s"},
	} {
		if f.other > 0 && fromMicros(f.local) > slowFactor*fromMicros(f.other)+f.margin {
			return fmt.Sprintf("the node is slow: "+f.text+" (%s: %s)", health.FormatDuration(fromMicros(f.local)), id,
				health.FormatDuration(fromMicros(f.other)))
		}
	}
	return ""
}
