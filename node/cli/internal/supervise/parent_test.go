package supervise

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Write(p []byte) (int, error) {
	c.Add(1)
	return len(p), nil
}

// Once the worker is ready, only its owner loop may keep the watchdog quiet.
func TestStartingWorkerPingsTheWatchdog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines lineCounter
		p := &Parent{out: &lines}
		p.NotifyStarting()
		if time.Sleep(time.Minute); lines.Load() < 30 {
			t.Errorf("%d pings in the first minute of a start", lines.Load())
		}
		if err := p.NotifyReady(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		ready := lines.Load()
		if time.Sleep(time.Minute); lines.Load() != ready {
			t.Errorf("%d pings after the start", lines.Load()-ready)
		}
	})
}
