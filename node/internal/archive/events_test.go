package archive

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
)

// forgingSource replaces the events of the blocks that it returns.
type forgingSource struct {
	Source
	events *block.Events
}

func (s forgingSource) Final(h block.Height) (block.Final, error) {
	f, err := s.Source.Final(h)
	f.Events = s.events
	return f, err
}

// An import does not execute the block that precedes a state, so it must verify that block's events.
func TestForgedEventsInArchive(t *testing.T) {
	src := source(t, 14)
	genuine, err := src.Events(10)
	if err != nil {
		t.Fatal(err)
	}
	for name, forged := range storetest.ForgedEvents(genuine) {
		_, err := importAll(t, vfs.NewMem(), export(t, forgingSource{src, forged}, Range{State: true}))
		if !errors.Is(err, errFormat) || !strings.Contains(err.Error(), "the events of block 10") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The frame that precedes a state has room for the largest block together with the largest events.
func TestLargestBlockPrecedesState(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	var txs []*block.Tx
	for range block.MaxBlockBytes / block.MaxPayloadBytes {
		txs = append(txs, block.SignTx(user, make([]byte, block.MaxPayloadBytes-200)))
	}
	fields := `{"text":"` + strings.Repeat("x", block.MaxEventsBytes-100) + `"}`
	events := &block.Events{Height: 1, List: []block.Event{{Type: "large", Fields: []byte(fields)}}}
	b := block.New(block.Header{Genesis: block.Hash{1}, Height: 1, EventsHeight: 1, EventsHash: events.Hash()}, txs)

	var file bytes.Buffer
	enc, err := newEncoder()
	if err != nil {
		t.Fatal(err)
	}
	w := &writer{w: &file, enc: enc}
	zero := storetest.Chain(0)[0]
	head := Header{Genesis: zero.Hash(), Zero: zero, From: 1, To: 1, State: true}
	if err := errors.Join(w.writeHeader(head), w.writeBlock(b, block.Signature{}),
		w.writeEvents(events), w.finish()); err != nil {
		t.Fatal(err)
	}
	r, err := NewReader(&file)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if e, err := r.Next(); err != nil || e.Block.Hash() != b.Hash() || e.Events.Size() != events.Size() {
		t.Errorf("read %d bytes of events, %v", e.Events.Size(), err)
	}
}

func TestUnknownMagicIsRefused(t *testing.T) {
	current := export(t, source(t, 3), Range{})
	for _, start := range []string{"baton/archive/2\n", "baton/archive/9\n", "baton/archive/10", "baton/another/1\n"} {
		_, err := importAll(t, vfs.NewMem(), bytes.Replace(current, []byte(magic), []byte(start), 1))
		wantError(t, start, err, "unknown file type or format version")
	}
}

// An export and an import regenerate lost events, which a node without peers has no other way to repair.
func TestExportSkipsLostEvents(t *testing.T) {
	src, damaged, repaired := source(t, 14), vfs.NewMem(), vfs.NewMem()
	if _, err := importAll(t, damaged, export(t, src, Range{})); err != nil {
		t.Fatal(err)
	}
	storetest.Edit(t, damaged, storetest.Dir, func(db *pebble.DB) error {
		return db.DeleteRange([]byte("e"), []byte("f"), pebble.Sync) // all events
	})
	dir, err := blockstore.OpenReader(damaged, storetest.Dir)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close() //nolint:errcheck // only read from
	if _, err := importAll(t, repaired, export(t, dir, Range{})); err != nil {
		t.Fatal(err)
	}
	verified(t, repaired, src, 12)
}
