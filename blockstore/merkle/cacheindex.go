package merkle

import "math/bits"

// index maps node ids to their locations in one cache shard. It is an open-addressing hash table with linear probing
// and no pointers, so a lookup usually touches a single CPU cache line. All ids in a shard are congruent modulo
// [cacheShards]. The zero value is an empty index.
type index struct {
	slots []slot // length is a power of two; load factor is at most 3/4
	used  int
}

// slot is one entry in the hash table. It is free if id is 0.
type slot struct {
	id       NodeID
	location location
}

const (
	slotBytes = 16
	minSlots  = 8
)

// find returns the index of the slot that contains id, or of the free slot where id would be inserted. ix.slots must
// not be empty.
func (ix *index) find(id NodeID) int {
	mask := len(ix.slots) - 1
	for i := ix.firstSlot(id); ; i = (i + 1) & mask {
		if have := ix.slots[i].id; have == id || have == 0 {
			return i
		}
	}
}

// firstSlot hashes id to the slot at which probing starts.
func (ix *index) firstSlot(id NodeID) int {
	const golden = 0x9e3779b97f4a7c15
	return int(uint64(id/cacheShards) * golden >> (64 - bits.TrailingZeros(uint(len(ix.slots)))))
}

// get returns the slot that contains id, or nil. The pointer is valid until the next call to set or del.
func (ix *index) get(id NodeID) *slot {
	if ix.used == 0 || id == 0 {
		return nil
	}
	if s := &ix.slots[ix.find(id)]; s.id == id {
		return s
	}
	return nil
}

// set inserts id, which must not already be in the index, and grows the table if necessary.
func (ix *index) set(id NodeID, p location) {
	if 4*(ix.used+1) > 3*len(ix.slots) {
		old := ix.slots
		ix.slots = make([]slot, max(minSlots, 2*len(old)))
		for _, s := range old {
			if s.id != 0 {
				ix.slots[ix.find(s.id)] = s
			}
		}
	}
	ix.used++
	ix.slots[ix.find(id)] = slot{id: id, location: p}
}

// del removes id, which must be in the index. It shifts later entries back to close the gap, so that linear probing
// still finds them.
func (ix *index) del(id NodeID) {
	mask := len(ix.slots) - 1
	gap := ix.find(id)
	for i := (gap + 1) & mask; ix.slots[i].id != 0; i = (i + 1) & mask {
		if (i-ix.firstSlot(ix.slots[i].id))&mask >= (i-gap)&mask {
			ix.slots[gap], gap = ix.slots[i], i
		}
	}
	ix.slots[gap] = slot{}
	ix.used--
}

// bytes returns the current size of the table in bytes, and the size that it would have after one more insertion.
func (ix *index) bytes() (now, next int64) {
	now = int64(len(ix.slots)) * slotBytes
	if 4*(ix.used+1) > 3*len(ix.slots) {
		return now, max(minSlots*slotBytes, 2*now)
	}
	return now, now
}
