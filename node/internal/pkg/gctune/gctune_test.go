package gctune

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

func TestGCPercent(t *testing.T) {
	for live, want := range map[uint64]int{
		0: 1600, 1 << 20: 1600, 4 << 20: 1600, 16 << 20: 400, 64 << 20: 100, 65 << 20: 100,
		288 << 20: 100, 360 << 20: 60, 412 << 20: 40, 1 << 40: 40,
	} {
		if got := gcPercent(live, 192<<20); got != want {
			t.Errorf("%d bytes alive: %d %%, want %d", live, got, want)
		}
	}
	if got := gcPercent(412<<20, 1<<30); got != 100 {
		t.Errorf("412 MiB alive with a cache of 1 GiB: %d %%, want 100", got)
	}
}

// The GC percentage adapts to the size of the live heap after the last collection.
func TestHeadroomFollowsTheHeap(t *testing.T) {
	if old, set := os.LookupEnv("GOGC"); set {
		t.Setenv("GOGC", old) // restores the value after the test
		if err := os.Unsetenv("GOGC"); err != nil {
			t.Fatal(err)
		}
	}
	before := debug.SetGCPercent(100)
	defer debug.SetGCPercent(before)
	reaches := func(what string, ok func(percent int) bool) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); ; {
			runtime.GC()
			sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
			metrics.Read(sample)
			percent := int(sample[0].Value.Uint64())
			if ok(percent) {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s: %d %%", what, percent)
			}
			runtime.Gosched()
		}
	}
	Start(192 << 20)
	reaches("small heap", func(p int) bool { return p > 150 })
	medium := make([]byte, 128<<20)
	reaches("medium heap", func(p int) bool { return p == 100 })
	large := make([]byte, 320<<20)
	reaches("large heap", func(p int) bool { return p == 40 })
	runtime.KeepAlive(medium)
	runtime.KeepAlive(large)
	reaches("small heap again", func(p int) bool { return p > 150 })
}
