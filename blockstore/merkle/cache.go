package merkle

import (
	"encoding/binary"
	"sync"
)

// defaultCacheBytes is the default of [WithCacheBytes].
const defaultCacheBytes = 64 << 20

const (
	cacheShards = 16
	// segmentBytes is the size of a segment, except in small caches.
	segmentBytes = 128 << 10
	// entryHeaderBytes is the size of the id and the length before each node.
	entryHeaderBytes = 12
	// segmentHeaderBytes is the memory of a segment without its content.
	segmentHeaderBytes = 64
)

// cache holds the bytes of stored nodes by id. Its size is bounded, and it is sharded by id to reduce lock contention.
// Millions of separately allocated nodes would need twice their size and burden the garbage collector. So nodes are
// appended to segments, which are dropped as a whole, and the index has no pointers.
//
// Each shard has two queues of segments, and drops the oldest segment first. Nodes that were read from the store enter
// the probation queue. When their segment is dropped, those that were used again move to the main queue, so a walk over
// all nodes does not evict the others. Nodes of a new checkpoint enter the main queue directly, and stay as long as
// they are used.
//
// A node that an update replaced is removed from the index, and its memory is freed with its segment. When a segment
// consists mostly of such nodes, its other nodes stay in the cache.
type cache struct{ shards [cacheShards]cacheShard }

type cacheShard struct {
	mu          sync.Mutex
	index       index
	probation   queue // nodes that were read from the store
	main        queue
	limit       int64 // bytes of index and queues
	segmentSize int   // bytes
}

// place is the location of an entry. Each queue numbers its segments.
type place struct {
	segment uint32
	at      uint32 // offset in the segment, shifted by placeBits, and the flags below
}

const (
	placeUsed = 1 << iota // used since it was added
	placeMain             // in the main queue
	placeBits = iota
)

func (p place) offset() int { return int(p.at >> placeBits) }

// queue is a list of segments. All but the last are full.
type queue struct {
	first    uint32 // number of segments[0]
	segments []*segment
	bytes    int64
}

type segment struct {
	content []byte // its capacity never changes, so slices of it stay valid
	dead    int    // size of the removed entries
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

// get returns the bytes of a node, or nil. Nobody may modify them. They keep their whole segment in memory.
func (c *cache) get(id NodeID) []byte {
	s := &c.shards[id%cacheShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.index.get(id)
	if at == nil {
		return nil
	}
	at.place.at |= placeUsed
	return s.segmentOf(at.place).entry(at.place.offset())
}

// put adds a copy of a node's bytes, unless the node is cached already or too large. fresh selects the main queue, for
// nodes of a new checkpoint.
func (c *cache) put(id NodeID, rec []byte, fresh bool) {
	s := &c.shards[id%cacheShards]
	need := entryHeaderBytes + len(rec)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index.get(id) != nil || int64(max(s.segmentSize, need)+segmentHeaderBytes) > s.limit/2 {
		return
	}
	q := &s.probation
	if fresh {
		q = &s.main
	}
	for !s.fits(q, need) {
		if !s.evict() {
			return
		}
	}
	s.add(q, id, rec)
}

// forget removes a node that an update replaced. Older maps read it from the store.
func (c *cache) forget(id NodeID) {
	s := &c.shards[id%cacheShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	if at := s.index.get(id); at != nil {
		seg := s.segmentOf(at.place)
		seg.dead += entryHeaderBytes + len(seg.entry(at.place.offset()))
		s.index.del(id)
	}
}

// bytes returns the size of the cache.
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

func (s *cacheShard) segmentOf(p place) *segment {
	q := &s.probation
	if p.at&placeMain != 0 {
		q = &s.main
	}
	return q.segments[p.segment-q.first]
}

// entry returns the node at an offset.
func (s *segment) entry(at int) []byte {
	size := int(binary.BigEndian.Uint32(s.content[at+8:]))
	from := at + entryHeaderBytes
	return s.content[from : from+size : from+size]
}

func (s *cacheShard) bytes() int64 {
	table, _ := s.index.bytes()
	return table + s.probation.bytes + s.main.bytes
}

// fits reports whether a queue can take another entry of need bytes. The index never takes more than half of the shard,
// because it does not shrink.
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

// add appends an entry, which is not cached, to a queue.
func (s *cacheShard) add(q *queue, id NodeID, rec []byte) {
	last, need := q.last(), entryHeaderBytes+len(rec)
	if last == nil || cap(last.content)-len(last.content) < need {
		last = &segment{content: make([]byte, 0, max(s.segmentSize, need))}
		q.segments = append(q.segments, last)
		q.bytes += last.cost()
	}
	p := place{segment: q.first + uint32(len(q.segments)-1), at: uint32(len(last.content)) << placeBits}
	if q == &s.main {
		p.at |= placeMain
	}
	last.content = binary.BigEndian.AppendUint64(last.content, uint64(id))
	last.content = binary.BigEndian.AppendUint32(last.content, uint32(len(rec)))
	last.content = append(last.content, rec...)
	s.index.set(id, p)
}

func (s *segment) cost() int64 { return int64(cap(s.content) + segmentHeaderBytes) }

// evict drops the oldest segment of one queue, and moves its entries that should stay to the main queue. One call may
// free nothing, but it clears the used flags, so repeated calls free memory. It returns false if there is no segment.
func (s *cacheShard) evict() bool {
	q, isMain := &s.main, true
	if len(s.main.segments) == 0 || s.probation.bytes > s.limit/8 {
		q, isMain = &s.probation, false
	}
	if len(q.segments) == 0 {
		return false
	}
	seg, number := q.segments[0], q.first
	q.segments[0] = nil
	q.segments, q.first = q.segments[1:], q.first+1
	q.bytes -= seg.cost()
	stay := isMain && seg.dead >= len(seg.content)/2
	for at := 0; at < len(seg.content); {
		id, rec := NodeID(binary.BigEndian.Uint64(seg.content[at:])), seg.entry(at)
		if have := s.index.get(id); have != nil {
			p := have.place
			if p.segment == number && p.offset() == at && (p.at&placeMain != 0) == isMain {
				s.index.del(id)
				if stay || p.at&placeUsed != 0 {
					s.add(&s.main, id, rec)
				}
			}
		}
		at += entryHeaderBytes + len(rec)
	}
	return true
}
