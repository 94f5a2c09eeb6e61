// Package pace limits the CPU time of background work, but only while the machine is short of it.
//
// A limit in bytes cannot protect the heartbeats, because a byte of a small block costs far more CPU time than a byte
// of a large value. A fixed share of the CPU would slow down a fast sync on an idle machine. A [Pacer] therefore
// watches for the symptom that causes needless elections: timers that fire late. Until it sees one, it never waits.
// Afterwards it limits its work to a tenth of the cores for a while, so the work slows down but never stops.
//
// A Pacer counts only the CPU time of the goroutines that do the work, and not what they hand to the network, the
// store's writer or the garbage collector.
package pace

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// Share is the fraction of the machine's cores that the work of one Pacer may use while the machine is starved.
	Share = 0.1
	// maxCredit is how long a Pacer saves up its unused share. A starved machine oversleeps, and without credit the
	// work would get much less than its share.
	maxCredit = 100 * time.Millisecond

	// A Pacer sets a timer every probeInterval, until probeTime after its latest slice of work.
	probeInterval, probeTime = 10 * time.Millisecond, time.Second
	// starvedDelay is how late a timer must fire for the machine to count as starved. It is a tenth of the default
	// election timeout, and more than the delay that a fast sync causes by merely keeping all cores busy.
	starvedDelay = 30 * time.Millisecond
	// The machine counts as starved for starvedFactor times the delay, so that a single hiccup costs little, but for no
	// longer than maxStarvedTime.
	starvedFactor, maxStarvedTime = 20, 5 * time.Second
)

// Pacer paces one kind of work, which its callers divide into short slices. It is safe for concurrent use, and does
// not need to be closed.
type Pacer struct {
	cpu CPU

	mu           sync.Mutex
	probeUntil   time.Time // zero while no timer is set
	starvedUntil time.Time
	nextSlice    time.Time // when the share will have paid for the slices so far
}

// New returns a Pacer for work that runs on cpu. If cpu is nil, it uses the real CPU.
func New(cpu CPU) *Pacer { return &Pacer{cpu: cmp.Or[CPU](cpu, systemCPU{})} }

// Begin waits until the next slice of work may start, or until ctx is done. The same goroutine must call end exactly
// once, when it has finished the slice.
func (p *Pacer) Begin(ctx context.Context) (end func()) {
	p.mu.Lock()
	now := time.Now()
	if p.probeUntil.IsZero() {
		p.probe(now)
	}
	p.probeUntil = now.Add(probeTime)
	starved, pause := now.Before(p.starvedUntil), p.nextSlice.Sub(now)
	p.mu.Unlock()
	if !starved {
		return func() {}
	}
	wait.Sleep(ctx, pause)
	used := p.cpu.Measure()
	return func() { p.charge(used()) }
}

// charge postpones the next slice until the share has paid for the given CPU time.
func (p *Pacer) charge(used time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if earliest := time.Now().Add(-maxCredit); p.nextSlice.Before(earliest) {
		p.nextSlice = earliest
	}
	p.nextSlice = p.nextSlice.Add(time.Duration(float64(used) / (Share * float64(p.cpu.Cores()))))
}

// probe sets a timer that measures how late it fires, and that sets the next timer while there is work.
func (p *Pacer) probe(now time.Time) {
	due := now.Add(probeInterval)
	p.cpu.AfterFunc(probeInterval, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		now := time.Now()
		if delay := now.Sub(due); delay >= starvedDelay {
			if until := now.Add(min(starvedFactor*delay, maxStarvedTime)); until.After(p.starvedUntil) {
				p.starvedUntil = until
			}
		}
		if due.Before(p.probeUntil) {
			p.probe(now)
		} else {
			p.probeUntil = time.Time{}
		}
	})
}
