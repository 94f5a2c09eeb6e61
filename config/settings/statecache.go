package settings

import (
	"fmt"

	"github.com/baton-ha/baton/config/internal/memlimit"
)

// SmallStateCacheBytes is a value for [Limits.StateCacheBytes] that suits development and tests, where several nodes
// share a machine.
const SmallStateCacheBytes = 64 << 20

const (
	// reservedBytes is the memory that a busy node needs apart from its state cache.
	reservedBytes = 768 << 20
	// minDefaultStateCacheBytes is enough for the top levels of any state tree.
	minDefaultStateCacheBytes = 32 << 20
)

// StateCache returns the size of the state cache, and a description of where that size comes from. If
// [Limits.StateCacheBytes] is 0, the size is derived from the memory that the process may use.
func (l *Limits) StateCache() (bytes int, source string) {
	if l.StateCacheBytes != 0 {
		return l.StateCacheBytes, "limits.state_cache_bytes"
	}
	memory := memlimit.Detect()
	return defaultStateCacheBytes(memory.Bytes), fmt.Sprintf("%s (%d MiB)", memory.Source, memory.Bytes>>20)
}

// defaultStateCacheBytes returns a quarter of the memory that is not reserved. The rest is left for the garbage
// collector, the page cache, and a command such as `backup verify`, which fills a state cache of its own.
func defaultStateCacheBytes(memoryBytes int64) int {
	return int(min(max((memoryBytes-reservedBytes)/4, minDefaultStateCacheBytes), maxCacheBytes))
}
