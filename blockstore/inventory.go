package blockstore

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore/block"
)

// Inventory is a consistent view of which blocks and events a data directory contains.
type Inventory struct {
	Base     block.Height // see [Store.Base]
	Detached []Range      // see [Store.DetachedRanges]
	// EventGaps lists the heights whose events are unknown, in ascending order.
	EventGaps []Range
}

// Inventory returns the extent of the stored history. It performs no I/O.
func (s *Store) Inventory() Inventory { return s.summary.Load().history.inventory() }

// Inventory returns the extent of the stored history.
func (r *Reader) Inventory() Inventory { return r.state.history.inventory() }

func (hi *history) inventory() Inventory {
	return Inventory{Base: hi.base, Detached: hi.detachedRanges(), EventGaps: slices.Clone(hi.eventGaps)}
}

// OldestEvents returns the lowest height for which an event is stored, even in a detached range, or 0 if there is none.
func (s *Store) OldestEvents() (block.Height, error) { return oldestEvents(s.db) }

// OldestEvents returns the lowest height for which an event is stored; see [Store.OldestEvents].
func (r *Reader) OldestEvents() (block.Height, error) { return oldestEvents(r.db) }

func oldestEvents(db database) (h block.Height, err error) {
	it, err := newIter(db, &pebble.IterOptions{LowerBound: []byte{spaceEvents}, UpperBound: []byte{spaceEvents + 1}})
	if err != nil {
		return 0, readError("read events", err)
	}
	if it.First() {
		h, err = decodeHeight(it.Key()[1:])
	}
	if err := errors.Join(err, it.Close()); err != nil {
		return 0, readError("read events", err)
	}
	return h, nil
}

// IsDatabaseMissing reports whether dir is known to contain no database, although it may contain other files.
func IsDatabaseMissing(dir string) bool {
	db, err := pebble.Peek(dir, Disk())
	return err == nil && !db.Exists
}
