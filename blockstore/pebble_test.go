package blockstore

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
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
