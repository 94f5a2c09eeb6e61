package statemachine

import (
	"fmt"

	"github.com/google/btree"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// keyRange is the part of a range that an iteration has yet to visit: the keys with from <= key < to.
type keyRange struct {
	from, to string
	reverse  bool
}

// rangeBound truncates a bound of a range without changing how it compares with any stored key. A transaction pays for
// its bounds once, but every seek copies them.
func rangeBound(key []byte) string { return string(key[:min(len(key), merkle.MaxKeyBytes+1)]) }

// skipPast removes key, and all keys that the iteration visits before it, from the range.
func (r *keyRange) skipPast(key string) {
	if r.reverse {
		r.to = key
	} else {
		r.from = key + "\x00"
	}
}

// endingAt returns the part of the range that ends with key.
func (r *keyRange) endingAt(key string) keyRange {
	if r.reverse {
		return keyRange{from: key, to: r.to, reverse: true}
	}
	return keyRange{from: r.from, to: key + "\x00"}
}

// walk calls fn for each entry with from <= key < to, in byte order, until fn returns false. fn may modify entries:
// changes to keys that walk has not reached yet are visible when it gets there.
func (o *overlay) walk(from, to []byte, fn func(key string, value []byte) bool) error {
	return o.walkRange(keyRange{from: string(from), to: string(to)}, fn)
}

// walkRange is like walk, in either direction. It merges two sequences: the shadowed entries that exist, and the base
// state's entries that are not shadowed. Each step takes amortized logarithmic time, however many entries the block has
// deleted or rolled back. The access limit relies on this, because it counts only the entries that are visited.
func (o *overlay) walkRange(rest keyRange, fn func(key string, value []byte) bool) error {
	if o.shadows == nil {
		o.shadows = newShadowIndex(o.entries)
	}
	more := true
	visit := func(key string, value []byte) {
		rest.skipPast(key)
		more = fn(key, value)
	}
	visitShadowed := func(r keyRange) {
		for more {
			key, found := o.shadows.live.first(r)
			if !found {
				return
			}
			r.skipPast(key)
			visit(key, o.entries[key].value)
		}
	}
	err := o.walkBase(rest, func(key string, value []byte) bool {
		visitShadowed(rest.endingAt(key))
		if more && !o.isShadowed(key) { // fn may have just written the key
			visit(key, value)
		}
		return more
	})
	if err != nil {
		return o.fail(fmt.Errorf("read state: %w", err))
	}
	visitShadowed(rest)
	return nil
}

// walkBase calls fn for each entry of the base state in r that is not shadowed, until fn returns false. It records the
// runs of shadowed entries that it passes, so that later calls can seek past them.
func (o *overlay) walkBase(r keyRange, fn func(key string, value []byte) bool) error {
	walk := o.base.Range
	if r.reverse {
		walk = o.base.RangeReverse
	}
	var previous keyRun // the run that directly precedes the current key, if any
	for {
		seek := false
		err := walk([]byte(r.from), []byte(r.to), func(k, value []byte) bool {
			key := string(k)
			if !o.isShadowed(key) {
				previous = keyRun{}
				return fn(key, value)
			}
			previous = o.shadows.extend(previous, key)
			end := previous.last
			if r.reverse {
				end = previous.first
			}
			r.skipPast(end)
			seek = end != key
			return !seek
		})
		if err != nil || !seek {
			return err
		}
	}
}

func (o *overlay) isShadowed(key string) bool {
	c, ok := o.entries[key]
	return ok && c.shadowed
}

// shadowIndex orders the shadowed entries of an overlay (see entryCell). Its contents differ between nodes, because
// only the leader executes the transactions that it rejects, so they must never affect a result or an access count.
type shadowIndex struct {
	live keySet // keys of the shadowed entries that exist
	// runStarts contains the first key of each known run, and runEnds maps it to the last key. Runs do not overlap. An
	// entry stays shadowed until the end of the block, so a rollback never invalidates a run.
	runStarts keySet
	runEnds   map[string]string
}

// keyRun is a sequence of consecutive keys of the base state that are all shadowed. Both ends are inclusive.
type keyRun struct{ first, last string }

func newShadowIndex(entries map[string]*entryCell) *shadowIndex {
	x := &shadowIndex{live: newKeySet(), runStarts: newKeySet(), runEnds: map[string]string{}}
	for _, c := range entries {
		if c.shadowed {
			x.update(c)
		}
	}
	return x
}

// update records whether a shadowed entry exists. It does nothing if x is nil.
func (x *shadowIndex) update(c *entryCell) {
	switch {
	case x == nil:
	case c.value == nil:
		x.live.remove(c.key)
	default:
		x.live.add(c.key)
	}
}

// extend returns the run that contains a shadowed key, after merging it with an adjacent run, which may be zero.
func (x *shadowIndex) extend(adjacent keyRun, key string) keyRun {
	run := keyRun{key, key}
	if first, ok := x.runStarts.first(keyRange{to: key + "\x00", reverse: true}); ok && x.runEnds[first] >= key {
		run = keyRun{first, x.runEnds[first]}
	}
	if adjacent == (keyRun{}) {
		return run
	}
	absorbed := max(run.first, adjacent.first)
	x.runStarts.remove(absorbed)
	delete(x.runEnds, absorbed)
	run = keyRun{min(run.first, adjacent.first), max(run.last, adjacent.last)}
	x.runStarts.add(run.first)
	x.runEnds[run.first] = run.last
	return run
}

// keySet is a sorted set of state keys.
type keySet struct{ tree *btree.BTreeG[string] }

func newKeySet() keySet {
	const degree = 32
	return keySet{btree.NewOrderedG[string](degree)}
}

func (t keySet) add(key string)    { t.tree.ReplaceOrInsert(key) }
func (t keySet) remove(key string) { t.tree.Delete(key) }

// first returns the first key in r, in the direction of r.
func (t keySet) first(r keyRange) (key string, found bool) {
	if r.reverse {
		t.tree.DescendLessOrEqual(r.to, func(k string) bool {
			key, found = k, k != r.to && k >= r.from
			return k == r.to
		})
	} else {
		t.tree.AscendRange(r.from, r.to, func(k string) bool {
			key, found = k, true
			return false
		})
	}
	return key, found
}
