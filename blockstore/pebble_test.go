package blockstore

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// A flush must write blocks and events to tables of their own, so that compactions of the indexes never rewrite them.
func TestBlocksAndEventsHaveTheirOwnTables(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	finals := eventChain(6)
	writeFinals(t, s, finals)
	write(t, s, Batch{Commit: commitTo(finals[6].Block, 1, 1)})
	must(t, s.db.Flush())
	levels, err := s.db.SSTables()
	must(t, err)
	var got []string
	for _, table := range slices.Concat(levels...) {
		got = append(got, string([]byte{table.Smallest.UserKey[0], '-', table.Largest.UserKey[0]}))
	}
	slices.Sort(got)
	if want := []string{"b-b", "e-e", "h-m", "q-t"}; !slices.Equal(got, want) {
		t.Errorf("the tables span the prefixes %q, want %q", got, want)
	}
}

// Tables of blocks are rarely merged, so a flush must not split them into small files.
func TestFlushWritesOneTableOfBlocks(t *testing.T) {
	const recordBytes = 1 << 20
	s := mustOpen(t, vfs.NewMem())
	for h := range memTableBytes / 2 / recordBytes {
		must(t, s.db.Set(heightKey(spaceBlock, block.Height(h)), incompressible(recordBytes, h), pebble.NoSync))
	}
	must(t, s.db.Flush())
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter([]byte{spaceBlock}, []byte{spaceBlock + 1}))
	must(t, err)
	tables, flushes := len(slices.Concat(levels...)), int(s.db.Metrics().Flush.Count)
	if tables == 0 || tables > flushes {
		t.Errorf("%d flushes wrote %d tables of blocks, want at most one each", flushes, tables)
	}
}
