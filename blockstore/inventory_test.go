package blockstore

import (
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestInventory(t *testing.T) {
	l := emptyLedger(20)
	s := l.storeUpTo(t, vfs.NewMem(), 5)
	installEmpty(t, s, l.blocks[20], false)
	want := Inventory{Base: 20, Detached: []Range{{1, 5}}, EventGaps: []Range{{6, 20}}}
	if got := s.Inventory(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if h, err := s.OldestEvents(); err != nil || h != 1 {
		t.Errorf("the oldest events are at height %d, want 1: %v", h, err)
	}
	must(t, s.Close())
}
