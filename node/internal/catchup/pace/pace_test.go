package pace

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/internal/catchup/pace/pacetest"
)

const sliceTime = time.Millisecond

// work runs slices of work on the given number of goroutines for d, and returns the number of slices.
func work(ctx context.Context, p *Pacer, workers int, d time.Duration) (slices int) {
	var mu sync.Mutex
	var all sync.WaitGroup
	until := time.Now().Add(d)
	for range workers {
		all.Go(func() {
			for time.Now().Before(until) {
				end := p.Begin(ctx)
				time.Sleep(sliceTime)
				end()
				mu.Lock()
				slices++
				mu.Unlock()
			}
		})
	}
	all.Wait()
	return slices
}

func TestWorkIsPacedOnlyWhileStarved(t *testing.T) {
	const period = 10 * time.Second
	for _, workers := range []int{1, 8} {
		synctest.Test(t, func(t *testing.T) {
			cpu := &pacetest.CPU{SliceTime: sliceTime}
			p := New(cpu)
			full, share := workers*int(period/sliceTime), int(Share*float64(cpu.Cores())*float64(period/sliceTime))
			for _, phase := range []struct {
				delay       time.Duration
				least, most int
			}{
				{0, full, full},
				{starvedDelay - time.Millisecond, full, full},
				{starvedDelay, share * 95 / 100, share * 105 / 100},
				{time.Second / 2, share * 95 / 100, share * 105 / 100},
				{0, full, full},
			} {
				cpu.SetDelay(phase.delay)
				work(t.Context(), p, workers, maxStarvedTime+time.Second) // the Pacer adapts
				if got := work(t.Context(), p, workers, period); got < phase.least || got > phase.most {
					t.Errorf("%d workers, timers %v late: %d slices, want %d to %d", workers, phase.delay, got,
						phase.least, phase.most)
				}
			}
		})
	}
}

// countingCPU counts the timers that are set.
type countingCPU struct {
	pacetest.CPU
	timers chan struct{}
}

func (c *countingCPU) AfterFunc(d time.Duration, f func()) {
	c.timers <- struct{}{}
	c.CPU.AfterFunc(d, f)
}

// An idle node must not keep waking up.
func TestProbesEndAfterTheWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const want = int(probeTime / probeInterval)
		cpu := &countingCPU{timers: make(chan struct{}, 100*want)}
		p := New(cpu)
		for round := 1; round <= 2; round++ {
			p.Begin(t.Context())()
			time.Sleep(10 * probeTime)
			if got := len(cpu.timers); got != round*want {
				t.Errorf("%d timers after %d slices, want %d", got, round, round*want)
			}
		}
	})
}

// The real CPU counts the time that a goroutine computes, and not the time that it waits.
func TestSystemCPUMeasuresComputation(t *testing.T) {
	const pause = 100 * time.Millisecond
	stop := systemCPU{}.Measure()
	time.Sleep(pause)
	if used := stop(); used >= pause {
		t.Errorf("a sleep of %v used %v of CPU time", pause, used)
	}
	stop = systemCPU{}.Measure()
	for start, giveUp := threadTime(), time.Now().Add(time.Minute); threadTime() < start+sliceTime; {
		if time.Now().After(giveUp) {
			t.Fatal("the thread's CPU clock does not advance")
		}
	}
	if used := stop(); used < sliceTime {
		t.Errorf("a computation used %v of CPU time, want at least %v", used, sliceTime)
	}
}
