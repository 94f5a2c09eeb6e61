package merkle

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
)

// defaultCacheBytes is the default of [WithCacheBytes].
const defaultCacheBytes = 64 << 20

const (
	cacheShards = 16
	// segmentBytes is the size of a cache segment. Small caches use smaller segments.
	segmentBytes = 128 << 10
	// entryHeaderBytes is the size of the header (node id and length) that precedes each node in a segment.
	entryHeaderBytes = 12
	// segmentHeaderBytes is the estimated memory overhead of a segment, excluding its content.
	segmentHeaderBytes = 64
)

// cache is a size-bounded cache of encoded nodes, keyed by id and sharded to reduce lock contention. Allocating
// millions of nodes separately would double their memory use and burden the garbage collector, so nodes are packed
// into large segments that are evicted as a whole, and the index contains no pointers.
//
// Each shard has two FIFO queues of segments. Nodes read from the store enter the probation queue. When their segment
// is evicted, nodes that have been used again are promoted to the main queue, so a scan of the whole tree does not
// flush out frequently used nodes. Nodes written by a new checkpoint enter the main queue directly, and stay there as
// long as they are used.
//
// A node that an update replaces is removed from the index immediately, but its memory is freed only with its segment.
// When a segment that consists mostly of such dead nodes is evicted from the main queue, all of its live nodes are
// kept. A queue that consists mostly of dead nodes is compacted even if the cache has room, because updates to a small
// state would otherwise fill a cache of any size.
type cache struct {
	shards [cacheShards]cacheShard
	misses atomic.Uint64 // see [Map.CacheMisses]
}

type cacheShard struct {
	mu          sync.Mutex
	index       index
	probation   queue // nodes that were read from the store
	main        queue
	limit       int64 // maximum total size of the index and both queues, in bytes
	segmentSize int   // in bytes
}

// location locates a cache entry by segment number and offset. Each queue numbers its segments independently.
type location struct {
	segment uint32
	at      uint32 // offset in the segment << [locationBits], plus the flags below
}

const (
	locationUsed = 1 << iota // the entry has been read since it was added
	locationMain             // the entry is in the main queue
	locationBits = iota
)

func (l location) offset() int { return int(l.at >> locationBits) }

// queue is a FIFO queue of cache segments. Entries are only appended to the last segment.
type queue struct {
	first    uint32 // segment number of segments[0]
	segments []*segment
	bytes    int64
	dead     int64 // total size of the removed entries
}

type segment struct {
	content []byte // never reallocated, so slices of it stay valid
	dead    int    // total size of the removed entries
}

func newCache(limitBytes int64) *cache {
	c := &cache{}
	for i := range c.shards {
		s := &c.shards[i]
		s.limit = limitBytes / cacheShards
		s.segmentSize = int(min(segmentBytes, s.limit/16))
	}
	return c
}

// get returns the cached bytes of a node, or nil. The caller must not modify them. Retaining the slice keeps its whole
// segment in memory.
func (c *cache) get(id NodeID) []byte {
	if entry := c.find(id); entry != nil {
		return entryNode(entry)
	}
	return nil
}

// find is the part of [cache.get] that needs the lock. It returns the rest of the segment, starting with the node's
// entry, or nil. It does not read the entry, which is rarely in the CPU's cache.
func (c *cache) find(id NodeID) []byte {
	s := &c.shards[id%cacheShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.index.get(id)
	if at == nil {
		return nil
	}
	at.location.at |= locationUsed
	return s.segmentOf(at.location).content[at.location.offset():]
}

// put caches a copy of rec, unless the node is already cached or is too large. If fresh is true, as for the nodes of a
// new checkpoint, the node skips probation and enters the main queue. It returns the copy, or nil if it made none.
func (c *cache) put(id NodeID, rec []byte, fresh bool) []byte {
	s := &c.shards[id%cacheShards]
	need := entryHeaderBytes + len(rec)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index.get(id) != nil || int64(max(s.segmentSize, need)+segmentHeaderBytes) > s.limit/2 {
		return nil
	}
	q := &s.probation
	if fresh {
		q = &s.main
		s.maybeCompact(&s.probation)
		s.maybeCompact(&s.main)
	}
	for !s.fits(q, need) {
		if !s.evict() {
			return nil
		}
	}
	return s.add(q, id, rec)
}

// remove evicts a node that an update has replaced. Older maps that still need the node read it from the store.
func (c *cache) remove(id NodeID) {
	s := &c.shards[id%cacheShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := s.index.get(id); at != nil {
		seg := s.segmentOf(at.location)
		size := entryHeaderBytes + len(seg.entry(at.location.offset()))
		seg.dead += size
		s.queueOf(at.location).dead += int64(size)
		s.index.del(id)
	}
}

// bytes returns the memory currently used by the cache.
func (c *cache) bytes() (sum int64) {
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		sum += s.bytes()
		s.mu.Unlock()
	}
	return sum
}

func (c *cache) limit() int64 { return cacheShards * c.shards[0].limit }

func (s *cacheShard) queueOf(p location) *queue {
	if p.at&locationMain != 0 {
		return &s.main
	}
	return &s.probation
}

func (s *cacheShard) segmentOf(p location) *segment {
	q := s.queueOf(p)
	return q.segments[p.segment-q.first]
}

// entry returns the encoded node whose entry starts at the given offset.
func (s *segment) entry(at int) []byte { return entryNode(s.content[at:]) }

// entryNode returns the encoded node of the entry at the start of b.
func entryNode(b []byte) []byte {
	end := entryHeaderBytes + int(binary.BigEndian.Uint32(b[8:]))
	return b[entryHeaderBytes:end:end]
}

func (s *cacheShard) bytes() int64 {
	table, _ := s.index.bytes()
	return table + s.probation.bytes + s.main.bytes
}

// fits reports whether q can accept an entry of need bytes without exceeding the shard's limit. The index is limited
// to half of the shard, because it never shrinks.
func (s *cacheShard) fits(q *queue, need int) bool {
	now, next := s.index.bytes()
	room := s.limit - s.bytes() - (next - now)
	if last := q.last(); last == nil || cap(last.content)-len(last.content) < need {
		room -= int64(max(s.segmentSize, need) + segmentHeaderBytes)
	}
	return room >= 0 && next <= s.limit/2
}

func (q *queue) last() *segment {
	if len(q.segments) == 0 {
		return nil
	}
	return q.segments[len(q.segments)-1]
}

// add appends a node to q and indexes it, and returns the copy. The node must not already be cached.
func (s *cacheShard) add(q *queue, id NodeID, rec []byte) []byte {
	last, need := q.last(), entryHeaderBytes+len(rec)
	if last == nil || cap(last.content)-len(last.content) < need {
		last = &segment{content: make([]byte, 0, max(s.segmentSize, need))}
		q.segments = append(q.segments, last)
		q.bytes += last.cost()
	}
	p := location{segment: q.first + uint32(len(q.segments)-1), at: uint32(len(last.content)) << locationBits}
	if q == &s.main {
		p.at |= locationMain
	}
	last.content = binary.BigEndian.AppendUint64(last.content, uint64(id))
	last.content = binary.BigEndian.AppendUint32(last.content, uint32(len(rec)))
	last.content = append(last.content, rec...)
	s.index.set(id, p)
	return last.entry(p.offset())
}

func (s *segment) cost() int64 { return int64(cap(s.content) + segmentHeaderBytes) }

// evict removes the oldest segment from one of the queues, and moves the entries that are worth keeping to the main
// queue. A single call may free no memory, but it clears the moved entries' used flags, so repeated calls eventually
// do. It returns false if there is no segment to evict.
func (s *cacheShard) evict() bool {
	q, isMain := &s.main, true
	if len(s.main.segments) == 0 || s.probation.bytes > s.limit/8 {
		q, isMain = &s.probation, false
	}
	if len(q.segments) == 0 {
		return false
	}
	oldest := q.segments[0]
	s.dropOldest(q, isMain && oldest.dead >= len(oldest.content)/2)
	return true
}

// maybeCompact frees the dead entries in the oldest segment of q, if more than half of q is dead. It handles only one
// segment, so that readers do not wait long for the lock.
func (s *cacheShard) maybeCompact(q *queue) {
	if len(q.segments) > 1 && q.dead > q.bytes/2 {
		s.dropOldest(q, true)
	}
}

// dropOldest removes the oldest segment of q, and moves its used entries to the main queue. If keepUnused is true, the
// other live entries move to the end of q.
func (s *cacheShard) dropOldest(q *queue, keepUnused bool) {
	seg, number := q.segments[0], q.first
	q.segments[0] = nil
	q.segments, q.first = q.segments[1:], q.first+1
	q.bytes -= seg.cost()
	q.dead -= int64(seg.dead)
	for at := 0; at < len(seg.content); {
		id, rec := NodeID(binary.BigEndian.Uint64(seg.content[at:])), seg.entry(at)
		if have := s.index.get(id); have != nil {
			p := have.location
			if p.segment == number && p.offset() == at && s.queueOf(p) == q {
				s.index.del(id)
				if p.at&locationUsed != 0 {
					s.add(&s.main, id, rec)
				} else if keepUnused {
					s.add(q, id, rec)
				}
			}
		}
		at += entryHeaderBytes + len(rec)
	}
}
