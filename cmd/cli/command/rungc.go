package command

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// gcHeadroomBytes is the minimum growth of the heap between two garbage collections. A node with a small state has a
// few MiB of live memory but creates tens of MiB of garbage a second. With the runtime's default it would collect
// several times a second.
const gcHeadroomBytes = 64 << 20

// tuneGC applies gcHeadroomBytes, unless the operator has set GOGC.
func tuneGC() {
	if os.Getenv("GOGC") != "" {
		return
	}
	h := &headroom{percent: 100}
	h.adjust()
	runtime.SetFinalizer(&collected{h}, (*collected).again)
}

// collected is unreachable from the start, so that its finalizer runs after every collection.
type collected struct{ h *headroom }

func (c *collected) again() {
	c.h.adjust()
	runtime.SetFinalizer(c, (*collected).again)
}

type headroom struct{ percent int }

// adjust sets the percentage for the next collection from the live memory after the last one.
func (h *headroom) adjust() {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	if sample[0].Value.Kind() != metrics.KindUint64 {
		return // not supported by this runtime
	}
	percent := gcPercent(sample[0].Value.Uint64())
	if d := percent - h.percent; d > h.percent/8 || d < -h.percent/8 { // SetGCPercent stops the program for a moment
		debug.SetGCPercent(percent)
		h.percent = percent
	}
}

// gcPercent returns the allowed growth of the heap for an amount of live memory.
func gcPercent(liveBytes uint64) int {
	return int(max(100, gcHeadroomBytes*100/max(liveBytes, 4<<20)))
}
