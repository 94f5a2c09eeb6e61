package blockstore

import (
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
)

func TestInventory(t *testing.T) {
	l := emptyLedger(20)
	s := l.storeUpTo(t, vfs.NewMem(), 5)
	installEmpty(t, s, l.blocks[20], false)
	want := Inventory{Base: 20, Detached: []block.HeightRange{{From: 1, To: 5}}}
	if got := s.Inventory(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	must(t, s.Close())
}
