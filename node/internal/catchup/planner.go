package catchup

import (
	"cmp"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

const (
	// longReplay is how long a replay may take before the node looks for a snapshot, however few blocks it lacks.
	longReplay = 30 * time.Second
	// speedSampleTime is the minimum duration of a sample of the replay speed. A sample is discarded if the replay
	// makes no progress for speedSampleTimeout, because the node is then waiting for its peers instead of working.
	speedSampleTime, speedSampleTimeout = time.Second, 5 * time.Second
)

// planner decides how many blocks a node replays instead of downloading a snapshot. A fixed number would not do,
// because both the size of a block and the size of the state vary a thousandfold. The planner therefore measures the
// replay, and remembers how the latest download went. It forgets both once the node has caught up.
//
// A planner is not safe for concurrent use. Its zero value knows nothing.
type planner struct {
	blocksPerSecond float64      // speed of the replay, or 0 if it has not been measured
	height          block.Height // local height at the latest observation
	sample          speedSample  // zero unless a sample is being taken

	// droppedTime is how much longer the latest download would have taken, if it was dropped in favour of a replay.
	droppedTime time.Duration
	// remainingLag is the lag that the latest download left behind, if that download gained little.
	remainingLag block.Height
}

// speedSample is a running measurement of the replay speed.
type speedSample struct {
	startedAt, advancedAt time.Time
	from                  block.Height
	target                block.Height // the highest peer's height at startedAt
}

// observe records that the node has executed the blocks up to local, while its highest peer is at the given height.
func (p *planner) observe(now time.Time, local, highest block.Height) {
	s, advanced := &p.sample, p.height > 0 && local > p.height
	p.height = local
	switch {
	case local >= cmp.Or(s.target, highest):
		*p = planner{height: local}
	case !advanced:
		if now.Sub(s.advancedAt) > speedSampleTimeout {
			*s = speedSample{}
		}
	case s.startedAt.IsZero(): // a sample starts with progress, so that it excludes the time to connect to a peer
		*s = speedSample{startedAt: now, advancedAt: now, from: local, target: highest}
	case now.Sub(s.startedAt) < speedSampleTime:
		s.advancedAt = now
	default:
		speed := float64(local-s.from) / now.Sub(s.startedAt).Seconds()
		p.blocksPerSecond = (cmp.Or(p.blocksPerSecond, speed) + speed) / 2
		*s = speedSample{startedAt: now, advancedAt: now, from: local, target: highest}
	}
}

// discardSample must be called when the replay is paused or resumed, so that a pause does not count as a slow replay.
func (p *planner) discardSample() { p.sample = speedSample{} }

// replayTime estimates how long the replay of the given number of blocks takes. It returns false if the speed of the
// replay is unknown.
func (p *planner) replayTime(blocks block.Height) (time.Duration, bool) {
	if p.blocksPerSecond == 0 {
		return 0, false
	}
	return time.Duration(float64(blocks) / p.blocksPerSecond * float64(time.Second)), true
}

// replayLimit returns the lag up to which the node replays blocks without looking for a snapshot. usual is the limit
// for a node that knows nothing about its replay or its downloads.
//
// After a download that did not pay off, the replay must look twice as bad before the node tries again. Without that
// margin, noise in the measurements would make it alternate between the two.
func (p *planner) replayLimit(usual block.Height) block.Height {
	replayedIn := func(d time.Duration) block.Height { return block.Height(p.blocksPerSecond * d.Seconds()) }
	if p.blocksPerSecond > 0 {
		usual = min(usual, replayedIn(longReplay))
	}
	return max(usual, 2*replayedIn(p.droppedTime), 2*p.remainingLag)
}

// onDropped records that a download was dropped although it would have finished after the remaining time.
func (p *planner) onDropped(remaining time.Duration) { p.droppedTime = remaining }

// onOvertaken records that the replay has overtaken a download, which has therefore gained nothing, and that the node
// still has the given lag.
func (p *planner) onOvertaken(lag block.Height) { p.remainingLag = lag }

// onInstalled records that a snapshot at height h has changed the node's lag from before to after. A download that did
// not halve the lag has gained little: the chain grows so much during a download that the next one would end about as
// far behind.
func (p *planner) onInstalled(h, before, after block.Height) {
	*p = planner{blocksPerSecond: p.blocksPerSecond, height: h}
	if after > before/2 {
		p.remainingLag = after
	}
}
