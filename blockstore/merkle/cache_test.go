package merkle

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
	"unsafe"
)

// cached returns the test data for an id.
func cached(id NodeID, size int) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, uint64(id)), size/8+1)[:size]
}

// checkShards checks each shard's contents against its counters and its size limit.
func checkShards(t *testing.T, c *cache) {
	t.Helper()
	for i := range c.shards {
		s := &c.shards[i]
		var sum int64
		found := 0
		for _, q := range []*queue{&s.probation, &s.main} {
			var inQueue int64
			for n, seg := range q.segments {
				inQueue += int64(cap(seg.content) + segmentHeaderBytes)
				for at := 0; at < len(seg.content); {
					id := NodeID(binary.BigEndian.Uint64(seg.content[at:]))
					if have := s.index.get(id); have != nil && have.location.segment == q.first+uint32(n) &&
						have.location.offset() == at &&
						s.segmentOf(have.location) == seg {
						found++
					}
					at += entryHeaderBytes + len(seg.entry(at))
				}
			}
			if inQueue != q.bytes {
				t.Fatalf("shard %d: a queue has %d bytes and counts %d", i, inQueue, q.bytes)
			}
			sum += inQueue
		}
		if sum += int64(len(s.index.slots) * int(unsafe.Sizeof(slot{}))); sum != s.bytes() || sum > s.limit ||
			found != s.index.used {
			t.Fatalf("shard %d holds %d bytes, counts %d of %d; %d entries, %d in the index", i, sum, s.bytes(),
				s.limit, found, s.index.used)
		}
	}
}

// After any sequence of operations, the cache must be within its limit, have correct counters, and return the right
// bytes.
func TestCacheIsBounded(t *testing.T) {
	for _, limit := range []int64{0, 100, 2000, 30_000, 1 << 20} {
		c, rng := newCache(cacheShards*limit), rand.New(rand.NewPCG(uint64(limit), 1))
		forgotten := map[NodeID]bool{}
		held := map[NodeID][]byte{}
		for i := range 8000 {
			id := NodeID(1 + rng.IntN(5000))
			size := int(id) % 700
			if rng.IntN(50) == 0 {
				id, size = id+10_000, 3000
			}
			switch rng.IntN(8) {
			case 0:
				c.remove(id)
				forgotten[id] = true
			case 1, 2, 3:
				c.put(id, cached(id, size), rng.IntN(2) == 0)
				delete(forgotten, id)
			default:
				got := c.get(id)
				if got != nil && (forgotten[id] || !bytes.Equal(got, cached(id, size))) {
					t.Fatalf("limit %d: node %d comes back as %d bytes, forgotten %t", limit, id, len(got),
						forgotten[id])
				}
				if got != nil && rng.IntN(20) == 0 {
					held[id] = got
				}
			}
			if i%2000 == 0 {
				checkShards(t, c)
			}
		}
		checkShards(t, c)
		for id, got := range held {
			if !bytes.Equal(got, cached(id, len(got))) {
				t.Fatalf("limit %d: the bytes of node %d changed after they were returned", limit, id)
			}
		}
		if full := c.bytes(); limit >= 2000 && limit < 1<<20 && full < cacheShards*limit/2 || full > cacheShards*limit {
			t.Errorf("limit %d: %d bytes in use", cacheShards*limit, full)
		}
	}
}

// The index must behave like a Go map under any sequence of operations, with both colliding and consecutive ids.
func TestIndexAgainstMap(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 5))
		var x index
		want := map[NodeID]location{}
		ids := 1 + rng.IntN(400)
		for i := range 4000 {
			id := NodeID(1+rng.IntN(ids)) * cacheShards
			_, there := want[id]
			switch {
			case there && rng.IntN(3) > 0:
				x.del(id)
				delete(want, id)
			case !there:
				want[id] = location{segment: uint32(i), at: uint32(id)}
				x.set(id, want[id])
			}
			probe := NodeID(1+rng.IntN(ids)) * cacheShards
			have := x.get(probe)
			if p, ok := want[probe]; ok != (have != nil) || ok && have.location != p {
				t.Fatalf("seed %d: id %d is %v, want %v", seed, probe, have, p)
			}
		}
		for id, p := range want {
			if have := x.get(id); have == nil || have.location != p {
				t.Fatalf("seed %d: id %d is %v, want %v", seed, id, have, p)
			}
		}
		if x.used != len(want) || x.get(0) != nil {
			t.Fatalf("seed %d: %d entries, want %d", seed, x.used, len(want))
		}
	}
}

// Nodes that are in use must stay cached. Scanning ten times more nodes than the cache can hold must not evict a
// checkpoint's nodes, and the nodes in use must survive when later checkpoints need space.
func TestCacheKeepsWhatIsUsed(t *testing.T) {
	const size, hot = 100, 200
	c := newCache(1 << 20)
	room := (1 << 20) / (size + entryHeaderBytes + 2*slotBytes)
	for id := 1; id <= hot; id++ {
		c.put(NodeID(id), cached(NodeID(id), size), true)
	}
	next := hot
	walk := func(fresh bool) {
		for range 10 * room {
			next++
			c.put(NodeID(next), cached(NodeID(next), size), fresh)
			if id := NodeID(1 + next%hot); next%10 == 0 || fresh {
				c.get(id)
			}
		}
	}
	for _, fresh := range []bool{false, true} {
		walk(fresh)
		for id := 1; id <= hot; id++ {
			if c.get(NodeID(id)) == nil {
				t.Fatalf("fresh %t: node %d, always in use, was evicted", fresh, id)
			}
		}
		checkShards(t, c)
	}
	for id := hot + 1; id < hot+100; id++ {
		if c.get(NodeID(id)) != nil {
			t.Fatalf("node %d, never used, is still there after %d others", id, next)
		}
	}
}

// A map's memory use is bounded by the cache size plus NewBytes, even if the state is many times larger. After a
// checkpoint, only the cache remains.
func TestMemoryIsBoundedWithAStateLargerThanTheCache(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const cacheBytes, seal = 256 << 10, 128 << 10
	store := newMemStore()
	m := Empty(store, WithCacheBytes(cacheBytes), WithFreezeBytes(seal))
	rng := rand.New(rand.NewPCG(6, 6))
	const accounts = 15_000
	key := func(i int) []byte { return fmt.Appendf(nil, "account %016x", uint64(i)*0x9e3779b97f4a7c15) }
	stateBytes, held := 0, int64(0)
	for i := 0; i < 2*accounts; {
		var changes []Change
		for range 50 {
			n := i
			if i >= accounts {
				n = rng.IntN(accounts)
			}
			c := Change{Key: key(n), Value: fmt.Appendf(nil, "%0100d", i)}
			i++
			if len(changes) == 0 || !bytes.Equal(changes[len(changes)-1].Key, c.Key) {
				changes = append(changes, c)
			}
		}
		next, err := m.Update(changes)
		if err != nil {
			continue // the key is already in the batch
		}
		m = next
		m.Root()
		if m.NewBytes() > seal+50*10_000 {
			t.Fatalf("%d bytes are new, and the map is not sealed", m.NewBytes())
		}
		if i%500 == 0 || m.Frozen() {
			if fresh := newNodes(m.root); int64(fresh) > m.NewBytes() {
				t.Fatalf("%d bytes of new nodes are in memory, NewBytes says %d", fresh, m.NewBytes())
			}
		}
		if m.Frozen() {
			_, stale := store.save(t, m)
			for _, id := range stale {
				delete(store.nodes, id)
			}
			if n := newNodes(m.root); n != 0 {
				t.Fatalf("%d bytes of new nodes are in memory after a checkpoint", n)
			}
		}
		held = max(held, m.CachedBytes())
		if m.CachedBytes() > cacheBytes {
			t.Fatalf("the cache takes %d bytes of %d", m.CachedBytes(), cacheBytes)
		}
	}
	for _, rec := range store.nodes {
		stateBytes += len(rec)
	}
	if stateBytes < 8*cacheBytes || held < cacheBytes*3/4 {
		t.Fatalf("a state of %d bytes and %d in the cache of %d do not test this", stateBytes, held, cacheBytes)
	}
}

// newNodes returns the size of the new nodes below a link, without overhead.
func newNodes(l *link) int {
	n := l.node.Load()
	if n == nil {
		return 0
	}
	sum := int(unsafe.Sizeof(*l)+unsafe.Sizeof(*n)) + len(n.bytes) + 8*cap(n.links)
	for _, k := range n.links {
		sum += newNodes(k)
	}
	return sum
}

// The memory that a large cache uses depends on its live nodes, and not on how many nodes have passed through it.
func TestCacheFreesReplacedNodes(t *testing.T) {
	const cold, hot, last, nodeBytes = 4000, 4000, 100_000, 1000
	c, rec := newCache(1<<30), make([]byte, nodeBytes)
	for id := NodeID(1); id <= last; id++ {
		rec[0] = byte(id)
		c.put(id, rec, id%3 != 0)
		if id > cold+hot {
			c.remove(id - hot)
		}
	}
	if got, live := c.bytes(), int64((cold+hot)*nodeBytes); got > 3*live {
		t.Errorf("the cache uses %d bytes for %d bytes of live nodes", got, live)
	}
	for id := NodeID(1); id <= last; id++ {
		live := id <= cold || id > last-hot
		if got := c.get(id); (got != nil) != live || live && got[0] != byte(id) {
			t.Fatalf("node %d (live: %t): got %.1x", id, live, got)
		}
	}
}

// Misses stop once a cache holds the whole state, and continue if the cache is too small. Prefetching is not a miss.
func TestCacheMisses(t *testing.T) {
	store := newMemStore()
	var changes []Change
	for i := range 2000 {
		changes = append(changes, Change{Key: fmt.Append(nil, i), Value: make([]byte, 300)})
	}
	root := store.checkpoint(t, mustUpdate(t, Empty(store), changes...)).Root()
	for _, tt := range []struct {
		name                  string
		cacheBytes            int64
		prefetch              bool
		wantFirst, wantSecond bool // whether each pass over the entries has misses
	}{
		{name: "large", cacheBytes: 8 << 20, wantFirst: true},
		{name: "large and prefetched", cacheBytes: 8 << 20, prefetch: true},
		{name: "small", cacheBytes: 128 << 10, wantFirst: true, wantSecond: true},
	} {
		m, err := Load(store, root, store.root, WithCacheBytes(tt.cacheBytes))
		if err != nil {
			t.Fatal(err)
		}
		before := m.CacheMisses()
		if tt.prefetch {
			if err := m.Prefetch(func() error { return nil }); err != nil {
				t.Fatal(err)
			}
		}
		for pass, want := range []bool{tt.wantFirst, tt.wantSecond} {
			for _, c := range changes {
				if _, _, err := m.Get(c.Key); err != nil {
					t.Fatal(err)
				}
			}
			if misses := m.CacheMisses() - before; (misses > 0) != want {
				t.Errorf("%s cache, pass %d: %d misses", tt.name, pass+1, misses)
			}
			before = m.CacheMisses()
		}
	}
}
