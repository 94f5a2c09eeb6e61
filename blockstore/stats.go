package blockstore

import (
	"sync"
	"time"
)

// Stats holds counters since Open, for metrics.
type Stats struct {
	// Batches counts the written batches, Groups the written groups, and Syncs the groups with an fdatasync.
	Batches, Groups, Syncs uint64
	// LogSyncs is the number of background syncs of Pebble's log.
	LogSyncs uint64
	// Bytes is the size of all groups, before compression and framing.
	Bytes uint64
	// LastSync and TotalSync are the time that groups waited for their fdatasync.
	LastSync, TotalSync time.Duration
	// SyncBuckets[i] is the number of waits up to SyncBounds()[i], cumulative as in Prometheus. Longer waits count only
	// in Syncs.
	SyncBuckets []uint64
	// Queued is the number of batches that wait for the writer now.
	Queued int
	// CacheHits and CacheMisses count the reads from the block cache of the database.
	CacheHits, CacheMisses uint64
}

// SyncBounds returns the upper bounds of Stats.SyncBuckets: from 128 µs, doubling, to about 8 s.
func SyncBounds() []time.Duration {
	bounds := make([]time.Duration, 17)
	for i := range bounds {
		bounds[i] = 128 * time.Microsecond << i
	}
	return bounds
}

type stats struct {
	mu     sync.Mutex
	counts Stats
}

func (s *stats) record(g *group, bytes int, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &s.counts
	c.Batches += uint64(g.batches)
	c.Groups++
	c.Bytes += uint64(bytes)
	if !g.sync {
		return
	}
	c.Syncs++
	c.LastSync = wait
	c.TotalSync += wait
	bounds := SyncBounds()
	if c.SyncBuckets == nil {
		c.SyncBuckets = make([]uint64, len(bounds))
	}
	for i, bound := range bounds {
		if wait <= bound {
			c.SyncBuckets[i]++
		}
	}
}

// Stats returns the counters.
func (s *Store) Stats() Stats {
	s.stats.mu.Lock()
	out := s.stats.counts
	out.SyncBuckets = make([]uint64, len(SyncBounds()))
	copy(out.SyncBuckets, s.stats.counts.SyncBuckets)
	s.stats.mu.Unlock()
	out.LogSyncs = s.wal.syncCount()
	cache := s.db.Metrics().BlockCache
	out.CacheHits = uint64(cache.Hits)
	out.CacheMisses = uint64(cache.Misses)
	s.mu.Lock()
	out.Queued = len(s.queue)
	s.mu.Unlock()
	return out
}
