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

	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

const (
	// pingEvery is no multiple of the 100 ms in which Linux grants a CPU quota, so pings meet all of its phases.
	pingEvery   = 190 * time.Millisecond
	pingTimeout = 2 * time.Second
	pingWindow  = 4 * time.Second
	// idleTicks is the number of ticks from one ping to the next on an idle node. A few still fall into pingWindow.
	idleTicks = 7
	// idleJitter is far below the jitter that makes a node slow, so a few pings never decide that.
	idleJitter = 10 * time.Millisecond
	// maxJitter is the cost of one lost packet. Longer delays vary too much for a comparison.
	maxJitter = 200 * time.Millisecond
	// A node is slow when it has been behind for slowAfter, and until it has kept up as long. That is longer than
	// pingWindow, so one short disturbance is not enough.
	slowAfter = int(7 * time.Second / pingEvery)
	// slowFactor is how many times the figure of another voter a node needs to be behind, besides a margin.
	slowFactor = 3
	// yieldEvery is the shortest time between two changes of the leader because of its speed.
	yieldEvery = 10 * time.Minute
	// narrowestLink is that of the guide, in bytes a second. A ping may wait behind the node's own traffic as long as
	// it would there. That part of its delay says nothing about the machine.
	narrowestLink = 10e6 / 8
	// The time for a transaction is the median of the newest blocks, which are the same on all nodes.
	minBlocks, maxBlocks = 5, 15
	blockWindow          = time.Minute
)

// Speed measures this node, and compares it with the other voters (PROTOCOL R22). Every node judges itself, in any
// role, so a former leader stays slow and the fastest voter never is. The zero value has no measurements, and Connect
// completes it. It is safe for concurrent use.
type Speed struct {
	cfg    SpeedConfig
	result atomic.Pointer[speedResult]

	mu     sync.Mutex
	pings  map[string][]sample // by member
	blocks []sample            // the time for one transaction

	// Of Run.
	traffic   uint64    // bytes of the peer link at the last tick
	queued    []sample  // at each tick, how long that traffic would still occupy narrowestLink
	behind    int       // ticks in which this node was behind, less those in which it was not; 0 to slowAfter
	yielding  bool      // it leads, and asks to be replaced
	lastYield time.Time // of any member
}

// SpeedConfig has the settings and dependencies of a Speed.
type SpeedConfig struct {
	ID string
	// LeadLast is set on a node that is small or far on purpose. It is never slow.
	LeadLast bool
	Election interface{ Status() core.Status } // *driver.Node
	Link     interface{ Stats() peer.Stats }   // *peer.Link
	Client   *peerapi.Client
	Peers    *PeerStatus
}

type sample struct {
	at   time.Time
	took time.Duration
}

// speedResult is the result of one tick. It is never changed.
type speedResult struct {
	figures api.Speed
	// unexplained is figures.Jitter without the waits behind this node's own traffic.
	unexplained int64
	minRTT      map[string]time.Duration // by member
	slow        string                   // why this node is slow, "" if it is not
	yields      bool                     // so it should not lead
	yielded     time.Time                // when that last ended its leadership
}

// Connect sets the dependencies. Call it before Run.
func (s *Speed) Connect(cfg SpeedConfig) { s.cfg, s.pings = cfg, map[string][]sample{} }

func (s *Speed) newest() *speedResult { return cmp.Or(s.result.Load(), &speedResult{}) }

// Slow returns why this node is slow, "" if it is not, and whether it should leave the leadership to others for that.
// A nil Speed is not slow.
func (s *Speed) Slow() (why string, yields bool) {
	if s == nil {
		return "", false
	}
	r := s.newest()
	return r.slow, r.yields
}

// Report returns the fields Speed and YieldedMs of [api.NodeReport].
func (s *Speed) Report() (figures api.Speed, yieldedMs int64) {
	r := s.newest()
	if !r.yielded.IsZero() {
		yieldedMs = max(1, time.Since(r.yielded).Milliseconds())
	}
	return r.figures, yieldedMs
}

// Pace returns [driver.Pace] for the round trip to a majority.
func (s *Speed) Pace() time.Duration { return driver.Pace(micros(s.newest().figures.MinRTT)) }

// PaceTo returns [driver.Pace] for the round trip to a member.
func (s *Speed) PaceTo(id string) time.Duration { return driver.Pace(s.newest().minRTT[id]) }

// Executed records the time for a block with this number of transactions, at least one.
func (s *Speed) Executed(took time.Duration, txs int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blocks = append(s.blocks[max(0, len(s.blocks)+1-maxBlocks):], sample{time.Now(), took / time.Duration(txs)})
}

// Run measures and compares until ctx ends.
func (s *Speed) Run(ctx context.Context) {
	var pings sync.WaitGroup
	defer pings.Wait()
	tick := time.NewTicker(pingEvery)
	defer tick.Stop()
	for ticks := 0; ; ticks++ {
		select {
		case due := <-tick.C:
			if ticks%idleTicks == 0 || !s.idle() {
				for _, id := range s.cfg.Client.Connected() {
					pings.Go(func() { s.ping(ctx, id, due) })
				}
			}
			status := s.cfg.Election.Status()
			r := s.measure(status.Cfg, s.cfg.Link.Stats(), time.Now())
			s.judge(r, &status, s.cfg.Peers.fresh(), time.Now())
		case <-ctx.Done():
			return
		}
	}
}

// idle reports whether a few pings are enough: there are no recent blocks, and no recent ping was delayed. Each ping
// wakes both nodes, which is much of the work of an idle cluster.
func (s *Speed) idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.blocks) == 0 && micros(s.newest().figures.Jitter) < idleJitter
}

// ping measures a request over the peer link, where a lost packet is a delay. The time begins when the request was due,
// so it includes the wait of this process for a CPU.
func (s *Speed) ping(ctx context.Context, id string, due time.Time) {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if _, err := s.cfg.Client.ChainIdentity(ctx, id); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pings[id] = append(s.pings[id], sample{due, time.Since(due)})
}

// measure returns the figures of this node.
func (s *Speed) measure(cfg core.Configuration, link peer.Stats, now time.Time) *speedResult {
	traffic, queued := link.BytesIn+link.BytesOut, time.Duration(0)
	if s.queued = since(s.queued, now.Add(-pingWindow)); len(s.queued) > 0 {
		last := s.queued[len(s.queued)-1]
		queued = max(0, last.took-now.Sub(last.at))
	}
	queued += time.Duration(float64(traffic-s.traffic) / narrowestLink * float64(time.Second))
	s.traffic, s.queued = traffic, append(s.queued, sample{now, min(queued, pingWindow)})
	s.mu.Lock()
	defer s.mu.Unlock()
	r := &speedResult{minRTT: map[string]time.Duration{}}
	var shortest, jitters, unexplained []time.Duration // to the other voters
	for id, pings := range s.pings {
		if s.pings[id] = since(pings, now.Add(-pingWindow)); len(s.pings[id]) == 0 {
			delete(s.pings, id)
			continue
		}
		times := sortedTimes(s.pings[id])
		r.minRTT[id] = times[0]
		if cfg.IsVoter(core.NodeID(id)) {
			shortest, jitters = append(shortest, times[0]), append(jitters, jitter(times, times[0]))
			unexplained = append(unexplained, jitter(sortedTimes(s.withoutQueue(s.pings[id])), times[0]))
		}
	}
	if others := cfg.Majority() - 1; others > 0 && len(shortest) >= others {
		r.figures.MinRTT, r.figures.Jitter = nth(shortest, others-1), nth(jitters, others-1)
		r.unexplained = nth(unexplained, others-1)
	}
	if s.blocks = since(s.blocks, now.Add(-blockWindow)); len(s.blocks) >= minBlocks {
		r.figures.Execution = nth(sortedTimes(s.blocks), len(s.blocks)/2)
	}
	return r
}

// jitter returns how far the 90th percentile of sorted times is above the shortest round trip.
func jitter(times []time.Duration, shortest time.Duration) time.Duration {
	return min(times[len(times)*9/10]-shortest, maxJitter)
}

// withoutQueue returns the pings without the time that they may have waited behind this node's own traffic.
func (s *Speed) withoutQueue(pings []sample) []sample {
	rest := slices.Clone(pings)
	for i, p := range pings {
		for _, q := range s.queued {
			if !q.at.Before(p.at) && q.at.Sub(p.at) < 2*pingEvery { // bytes are counted at the tick after them
				rest[i].took = min(rest[i].took, p.took-q.took)
			}
		}
	}
	return rest
}

// since removes the samples from before a time.
func since(samples []sample, from time.Time) []sample {
	return slices.DeleteFunc(samples, func(s sample) bool { return s.at.Before(from) })
}

func sortedTimes(samples []sample) []time.Duration {
	times := make([]time.Duration, len(samples))
	for i, s := range samples {
		times[i] = s.took
	}
	slices.Sort(times)
	return times
}

// nth returns the time with this index in ascending order, in microseconds and at least 1.
func nth(times []time.Duration, index int) int64 {
	slices.Sort(times)
	return max(1, times[index].Microseconds())
}

func micros(n int64) time.Duration { return time.Duration(n) * time.Microsecond }

// judge completes and publishes a result. reports are those of the other members.
func (s *Speed) judge(r *speedResult, status *core.Status, reports map[string]api.NodeReport, now time.Time) {
	old := s.newest()
	r.slow, r.yielded = old.slow, old.yielded
	own := r.figures
	own.Jitter = r.unexplained
	leads := status.Role == core.RoleLeader
	if leads && !slices.ContainsFunc(s.queued, func(q sample) bool { return q.took < pingEvery }) {
		own.MinRTT = 0 // its blocks may have filled the link all the time
	}
	why, answering, able := "", false, false // of the other voters
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		other := reports[id]
		at := now.Add(-time.Duration(other.YieldedMs) * time.Millisecond)
		if other.YieldedMs > 0 && at.After(s.lastYield) {
			s.lastYield = at
		}
		if !status.Cfg.IsVoter(core.NodeID(id)) {
			continue
		}
		answering, able = true, able || other.Speed != api.Speed{}
		if why == "" && other.Ready && slower(other.Speed, r.figures, "") == "" { // it must not be worse in another way
			why = slower(own, other.Speed, id)
		}
	}
	switch {
	case answering && !able, s.cfg.LeadLast, !status.Cfg.IsVoter(core.NodeID(s.cfg.ID)):
		s.behind = 0
	case why != "":
		s.behind = min(s.behind+1, slowAfter)
	default:
		s.behind = max(s.behind-1, 0)
	}
	if s.behind == 0 {
		r.slow = ""
	} else if s.behind == slowAfter && r.slow == "" {
		r.slow = why
	}
	if s.yielding && !leads {
		r.yielded, s.lastYield = now, now
	}
	stays := now.Sub(s.lastYield) < yieldEvery || consensus.PausedUntil(status.Cfg) > now.UnixMilli()
	// A follower declines earlier, so that a slow leader does not choose one that is about to be slow.
	r.yields = r.slow != "" && (!leads || !stays) || !leads && s.behind > slowAfter/2
	s.yielding = r.yields && leads
	s.result.Store(r)
}

// slower returns in which figure this node is far behind another one, "" if in none.
func slower(own, other api.Speed, id string) string {
	for _, f := range []struct {
		own, other int64
		margin     time.Duration
		text       string
	}{
		{own.MinRTT, other.MinRTT, 10 * time.Millisecond, "it needs %s to reach a majority"},
		{own.Execution, other.Execution, 10 * time.Millisecond, "it needs %s for a transaction"},
		{
			own.Jitter, other.Jitter, 50 * time.Millisecond,
			"lost packets or a lack of CPU time often delay it by %s or more",
		},
	} {
		if f.other > 0 && micros(f.own) > slowFactor*micros(f.other)+f.margin {
			return fmt.Sprintf("it is slow: "+f.text+" (%s: %s)", health.Length(micros(f.own)), id,
				health.Length(micros(f.other)))
		}
	}
	return ""
}
