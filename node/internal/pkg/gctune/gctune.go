// Package gctune adapts the garbage collector's pace to the size of the heap.
package gctune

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

const (
	// A heap may double between two collections, as it does by default, but only up to baseHeapBytes plus the size of
	// the state cache. The collector can thus use the memory that a small state leaves unused in the cache.
	defaultPercent = 100
	baseHeapBytes  = 384 << 20
	// largeHeapPercent is how much a larger heap may grow. Such a heap consists mostly of caches without pointers,
	// which add little to the cost of a collection.
	largeHeapPercent = 40
)

// Start adjusts the process's GC percentage now and after every collection. It does nothing if the operator has set
// GOGC.
func Start(stateCacheBytes int) {
	if os.Getenv("GOGC") != "" {
		return
	}
	h := &gcTuner{percent: defaultPercent, stateCacheBytes: uint64(stateCacheBytes)}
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

type gcTuner struct {
	percent         int
	stateCacheBytes uint64
}

// adjust sets the GC percentage for the next collection, based on the live heap after the previous one.
func (t *gcTuner) adjust() {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	if sample[0].Value.Kind() != metrics.KindUint64 {
		return // not supported by this runtime
	}
	percent := gcPercent(sample[0].Value.Uint64(), t.stateCacheBytes)
	// Skip small changes, because SetGCPercent briefly stops the world. Always apply the two percentages at which a
	// heap may stay for a long time.
	steady := percent == defaultPercent || percent == largeHeapPercent
	if d := percent - t.percent; steady && d != 0 || d > t.percent/8 || d < -t.percent/8 {
		debug.SetGCPercent(percent)
		t.percent = percent
	}
}

// gcPercent returns the GC percentage for a live heap of liveBytes.
func gcPercent(liveBytes, stateCacheBytes uint64) int {
	live := max(liveBytes, 4<<20)
	goal := max(live+gcHeadroomBytes, min(2*live, baseHeapBytes+stateCacheBytes))
	return int(max(largeHeapPercent, (goal-live)*100/live))
}
