package merkle

import "math/bits"

// index maps the ids of a shard to places. It is an open hash table with linear probing and without pointers, so a
// look-up mostly touches one cache line. The ids of one shard differ by multiples of cacheShards. The zero index is
// empty.
type index struct {
	slots []slot // the length is a power of two; at most three quarters are used
	used  int
}

// slot is a slot of the table. It is free if the id is 0.
type slot struct {
	id    NodeID
	place place
}

const (
	slotBytes = 16
	minSlots  = 8
)

// find returns the slot of id, or the free slot for it. The table must not be empty.
func (ix *index) find(id NodeID) int {
	mask := len(ix.slots) - 1
	for i := ix.firstSlot(id); ; i = (i + 1) & mask {
		if have := ix.slots[i].id; have == id || have == 0 {
			return i
		}
	}
}

// firstSlot returns the slot where the search for id begins.
func (ix *index) firstSlot(id NodeID) int {
	const golden = 0x9e3779b97f4a7c15
	return int(uint64(id/cacheShards) * golden >> (64 - bits.TrailingZeros(uint(len(ix.slots)))))
}

// get returns the slot of an entry, nil if there is none. It is valid until the next set or del.
func (ix *index) get(id NodeID) *slot {
	if ix.used == 0 || id == 0 {
		return nil
	}
	if s := &ix.slots[ix.find(id)]; s.id == id {
		return s
	}
	return nil
}

// set adds an entry, which must be absent.
func (ix *index) set(id NodeID, p place) {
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
	ix.slots[ix.find(id)] = slot{id: id, place: p}
}

// del removes an entry, which must be present. It moves later entries back, so that a search from their first slot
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

// bytes returns the size of the table, now and with one more entry.
func (ix *index) bytes() (now, next int64) {
	now = int64(len(ix.slots)) * slotBytes
	if 4*(ix.used+1) > 3*len(ix.slots) {
		return now, max(minSlots*slotBytes, 2*now)
	}
	return now, now
}
