package protocol

import (
	"flag"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

var flagSeeds = flag.String("seeds", "", "seeds to simulate, FROM-TO; one seed with -v prints its trace")

func seedRange(t *testing.T) (from, to uint64) {
	t.Helper()
	text := *flagSeeds
	if text == "" {
		// The simulation runs in a single goroutine, so the race detector only slows it down.
		if testing.Short() || raceEnabled {
			return 1, 5
		}
		return 1, 2000
	}
	a, b, ok := strings.Cut(text, "-")
	if !ok {
		b = a
	}
	from, err1 := strconv.ParseUint(a, 10, 64)
	to, err2 := strconv.ParseUint(b, 10, 64)
	if err1 != nil || err2 != nil || to < from {
		t.Fatalf("seeds %q: want FROM-TO", text)
	}
	return from, to
}

// TestSimulation runs one random simulation of a whole cluster for each seed.
func TestSimulation(t *testing.T) {
	// A run keeps little memory live but allocates constantly, so collect garbage less often.
	defer debug.SetGCPercent(debug.SetGCPercent(800))
	from, to := seedRange(t)
	opt := Options{}
	if from == to && testing.Verbose() {
		opt.Trace = t.Output()
		opt.Panic = true
	}
	begun := time.Now()
	sum := &summary{branches: map[string]int{}}
	next := make(chan uint64)
	var wg sync.WaitGroup
	var mu sync.Mutex
	for range 2 {
		wg.Go(func() {
			for seed := range next {
				r := Run(seed, opt)
				mu.Lock()
				sum.add(r)
				mu.Unlock()
				if r.Violation != "" {
					t.Errorf("seed %d: %s\n\t"+
						"replay: go test ./node/test/sim/protocol -run TestSimulation -seeds %d-%d -v",
						seed, r.Violation, seed, seed)
				}
			}
		})
	}
	for seed := from; seed <= to; seed++ {
		next <- seed
	}
	close(next)
	wg.Wait()
	sum.elapsed = time.Since(begun)
	t.Log(sum.line())
	if to-from+1 >= 1000 {
		for _, b := range sum.missing() {
			t.Errorf("branch never reached over %d seeds: %s", to-from+1, b)
		}
	}
}

// Two runs of one seed must have the same trace.
func TestDeterminism(t *testing.T) {
	last := uint64(5)
	if testing.Short() {
		last = 1
	}
	for seed := uint64(1); seed <= last; seed++ {
		var a, b strings.Builder
		Run(seed, Options{Trace: &a})
		Run(seed, Options{Trace: &b})
		if a.String() != b.String() {
			t.Errorf("seed %d: two runs differ", seed)
		}
	}
}
