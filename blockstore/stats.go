package blockstore

import (
	"sync"
	"time"
)

// Stats holds counters since [Open], for metrics.
type Stats struct {
	// Batches is the number of batches written, Groups the number of write groups that they were merged into, and
	// Syncs the number of groups that required an fdatasync.
	Batches, Groups, Syncs uint64
	// LogSyncs is the number of background syncs of Pebble's WAL.
	LogSyncs uint64
	// Bytes is the size of all groups, with their large records compressed, and without framing.
	Bytes uint64
	// LastSync is how long the most recent synced write group waited for its fdatasync. TotalSync is the sum over all
	// groups.
	LastSync, TotalSync time.Duration
	// SyncBuckets is a cumulative, Prometheus-style histogram: SyncBuckets[i] counts the syncs that took at most
	// SyncBounds()[i]. Slower syncs are counted only in Syncs.
	SyncBuckets []uint64
	// Queued is the number of batches currently waiting for the writer.
	Queued int
	// CacheHits and CacheMisses count lookups in Pebble's block cache.
	CacheHits, CacheMisses uint64
}

// SyncBounds returns the upper bounds of [Stats.SyncBuckets]: from 128 µs, doubling, to about 8 s.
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
