package command

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// gcHeadroomBytes is how much the heap may grow, at least, between two garbage collections. A node with a small state
// has only a few MiB of live memory but allocates tens of MiB per second, so with the default GOGC it would collect
// several times per second.
const gcHeadroomBytes = 64 << 20

// tuneGC keeps adjusting the GC percentage so that the heap has gcHeadroomBytes to grow. It does nothing if the
// operator has set GOGC.
func tuneGC() {
	if os.Getenv("GOGC") != "" {
		return
	}
	h := &gcTuner{percent: 100}
	h.adjust()
	runtime.SetFinalizer(&gcSentinel{h}, (*gcSentinel).finalize)
}

// gcSentinel is a hook into the garbage collector. The value is never reachable, and its finalizer re-arms itself, so
// the finalizer runs after every collection.
type gcSentinel struct{ h *gcTuner }

func (s *gcSentinel) finalize() {
	s.h.adjust()
	runtime.SetFinalizer(s, (*gcSentinel).finalize)
}

type gcTuner struct{ percent int }

// adjust sets the GC percentage for the next collection, based on the live heap after the previous one.
func (t *gcTuner) adjust() {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	if sample[0].Value.Kind() != metrics.KindUint64 {
		return // not supported by this runtime
	}
	percent := gcPercent(sample[0].Value.Uint64())
	// Skip small changes, because SetGCPercent briefly stops the world.
	if d := percent - t.percent; d > t.percent/8 || d < -t.percent/8 {
		debug.SetGCPercent(percent)
		t.percent = percent
	}
}

// gcPercent returns the GC percentage that lets a live heap of liveBytes grow by gcHeadroomBytes, but at least 100.
func gcPercent(liveBytes uint64) int {
	return int(max(100, gcHeadroomBytes*100/max(liveBytes, 4<<20)))
}
