package settings

import (
	"runtime/debug"
	"testing"
)

func TestDefaultStateCacheBytes(t *testing.T) {
	for memoryMiB, wantMiB := range map[int64]int{256: 32, 1024: 64, 2048: 320, 4096: 832, 24576: 5952} {
		if got := defaultStateCacheBytes(memoryMiB << 20); got != wantMiB<<20 {
			t.Errorf("%d MiB of memory: got %d MiB, want %d", memoryMiB, got>>20, wantMiB)
		}
	}
}

func TestStateCache(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(928 << 20))
	l := Default().Limits
	if bytes, source := l.StateCache(); bytes != 40<<20 || source != "GOMEMLIMIT (928 MiB)" {
		t.Errorf("default size: got %d bytes from %s", bytes, source)
	}
	l.StateCacheBytes = 1 << 30
	if bytes, source := l.StateCache(); bytes != 1<<30 || source != "limits.state_cache_bytes" {
		t.Errorf("explicit size: got %d bytes from %s", bytes, source)
	}
}
