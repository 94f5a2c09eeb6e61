package archive

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
)

var historySigners = block.Signers{First: block.KeyOf(storetest.Processor)}

// finalsWithEvents returns the blocks 0 to n of a chain in which each block with an even height emits two events.
func finalsWithEvents(n int) []block.Final {
	blocks := storetest.Chain(n)
	finals := []block.Final{{Block: blocks[0]}}
	for _, b := range blocks[1:] {
		head, parent := b.Header, finals[len(finals)-1].Block
		head.Parent, head.EventsHeight, head.EventsHash = parent.Hash(), parent.Header.EventsHeight, parent.Header.EventsHash
		var events *block.Events
		if head.Height%2 == 0 {
			list := []block.Event{{Type: "sold", Fields: []byte(`{}`)}, {Type: "paid", Fields: []byte(`{}`)}}
			events = &block.Events{Height: head.Height, Previous: head.EventsHash, List: list}
			head.EventsHeight, head.EventsHash = head.Height, events.Hash()
		}
		b = block.New(head, b.Txs)
		finals = append(finals, block.Final{Block: b, Signature: block.Sign(storetest.Processor, b.Hash()), Events: events})
	}
	return finals
}

// storeFinals opens a new store in fs, and writes a chain that starts with block 0.
func storeFinals(tb testing.TB, fs vfs.FS, finals []block.Final) *blockstore.Store {
	tb.Helper()
	tip := finals[len(finals)-1].Block
	batch := blockstore.Batch{
		Append: []*block.Block{finals[0].Block},
		Commit: &blockstore.Commit{Height: tip.Header.Height, Hash: tip.Hash(), CTerm: 1, From: 1},
	}
	for _, f := range finals[1:] {
		h := f.Block.Header.Height
		batch.Append = append(batch.Append, f.Block)
		batch.Results = append(batch.Results, block.Result{Height: h, Events: f.Events})
		batch.Signed = append(batch.Signed, blockstore.Signed{Height: h, Hash: f.Block.Hash(), Signature: f.Signature})
	}
	s := storetest.Open(tb, fs)
	storetest.Write(tb, s, batch)
	return s
}

func readAll(history []byte) (all []block.Final, err error) {
	err = ReadHistory(bytes.NewReader(history), func(f block.Final) error {
		all = append(all, f)
		return nil
	})
	return all, err
}

// writeAll returns a history file with the given entries, which it does not verify.
func writeAll(tb testing.TB, entries ...block.Final) []byte {
	tb.Helper()
	var history bytes.Buffer
	w, err := NewHistoryWriter(&history)
	if err != nil {
		tb.Fatal(err)
	}
	for _, f := range entries {
		err = errors.Join(err, w.Write(f))
	}
	if err := errors.Join(err, w.Close()); err != nil {
		tb.Fatal(err)
	}
	return history.Bytes()
}

func TestHistory(t *testing.T) {
	finals := finalsWithEvents(12)
	store := storeFinals(t, vfs.NewMem(), finals)
	var exported bytes.Buffer
	if err := ExportHistory(t.Context(), &exported, store, historySigners, 3, 9); err != nil {
		t.Fatal(err)
	}
	history := exported.Bytes()
	got, err := readAll(history)
	if err != nil || len(got) != 7 {
		t.Fatal(got, err)
	}
	for i, f := range got {
		h := 9 - i
		if !reflect.DeepEqual(f.Events, finals[h].Events) {
			t.Errorf("block %d has the events %+v", h, f.Events)
		}
		if !IsSignedParent(f, finals[h+1].Block, historySigners) || IsSignedParent(f, f.Block, historySigners) {
			t.Errorf("block %d is not the parent of only the next one", h)
		}
	}
	if got[1].Signature[0] ^= 1; IsSignedParent(got[1], got[0].Block, historySigners) {
		t.Error("a block with a wrong signature counts")
	}
	for n := range history {
		if _, err := readAll(history[:n]); !errors.Is(err, errFormat) {
			t.Fatalf("the first %d of %d bytes: %v", n, len(history), err)
		}
	}
	err = ExportHistory(t.Context(), io.Discard, store, block.Signers{First: block.KeyOf(user)}, 3, 9)
	if !blockstore.IsCorruption(err) {
		t.Errorf("blocks of another signer: %v", err)
	}
}

func TestHistoryInUnknownFormat(t *testing.T) {
	r := bufio.NewReader(strings.NewReader("baton/history/2\n"))
	if !IsHistory(r) {
		t.Error("the file is not recognized as a history file")
	}
	wantError(t, "history", ReadHistory(r, nil), "unknown file type or format version")
}

func TestHistoryWithForgedEvents(t *testing.T) {
	check := func(name string, h block.Height, forged *block.Events) {
		finals := finalsWithEvents(4)
		finals[h].Events = forged
		got, err := readAll(writeAll(t, finals[h+1], finals[h], finals[h-1]))
		if len(got) != 1 || !errors.Is(err, errFormat) || !errors.Is(err, block.ErrMalformed) {
			t.Errorf("%s: read %d blocks, %v; want only the block before the forgery", name, len(got), err)
		}
	}
	genuine := finalsWithEvents(2)[2].Events
	for name, forged := range storetest.ForgedEvents(genuine) {
		check(name, 2, forged)
	}
	// Block 3 emits no events, so its header still contains the hash of the events of block 2.
	check("events of the previous block", 3, genuine)
}

func TestHistoryWithLargestBlock(t *testing.T) {
	head := storetest.Chain(1)[1].Header
	var txs []*block.Tx
	withTx := func(payloadBytes int) []*block.Tx {
		return append(slices.Clip(txs), block.SignTx(user, make([]byte, payloadBytes)))
	}
	for range block.MaxBlockBytes/block.MaxPayloadBytes - 1 {
		txs = withTx(block.MaxPayloadBytes)
	}
	txs = withTx(1 + block.MaxBlockBytes - block.New(head, withTx(1)).Size())

	for size, fits := range map[int]bool{block.MaxEventsBytes: true, block.MaxEventsBytes + 1: false} {
		events := &block.Events{Height: 1, List: []block.Event{{Type: "noted", Fields: []byte(`{"text":""}`)}}}
		events.List[0].Fields = []byte(`{"text":"` + strings.Repeat("x", size-events.Size()) + `"}`)
		head.EventsHeight, head.EventsHash = 1, events.Hash()
		if _, err := readAll(writeAll(t, block.Final{Block: block.New(head, txs), Events: events})); (err == nil) != fits {
			t.Errorf("%d bytes of events: %v", size, err)
		}
	}
}

// A range whose gap can never be filled must still be exportable, in both formats.
func TestExportDetachedRange(t *testing.T) {
	fs, finals := vfs.NewMem(), finalsWithEvents(9)
	s := storeFinals(t, fs, finals[:4])
	storetest.Install(t, s, finals[9].Block)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	dir, err := blockstore.OpenReader(fs, storetest.Dir)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close() //nolint:errcheck // only read from
	keys := historySigners

	if _, err := Export(t.Context(), io.Discard, dir, keys, Range{}); !errors.Is(err, blockstore.ErrPruned) {
		t.Errorf("export across the gap: %v", err)
	}
	// The latest blocks may be on a fork that replaced the key at a height within the detached range.
	rotated := keys
	rotated.Rotations = make([]block.Rotation, 1)
	rotated.Rotations[0].From = 3
	view, viewKeys := OpenRange(dir, 2, rotated)
	if sum, err := Export(t.Context(), io.Discard, view, viewKeys, Range{From: 2}); err != nil || sum.To != 3 {
		t.Errorf("export of the detached range: %+v, %v", sum, err)
	}

	var file bytes.Buffer
	if _, err := ExportDirHistory(t.Context(), &file, dir, keys, 0, 0); err != nil {
		t.Fatal(err)
	}
	var heights []block.Height
	err = ReadHistory(&file, func(f block.Final) error {
		h := f.Block.Header.Height
		heights = append(heights, h)
		if !reflect.DeepEqual(f.Events, finals[h].Events) {
			t.Errorf("block %d has events %+v", h, f.Events)
		}
		return nil
	})
	if want := []block.Height{9, 3, 2, 1}; err != nil || !slices.Equal(heights, want) {
		t.Errorf("the history file contains blocks %v, %v; want %v", heights, err, want)
	}
}

func FuzzHistory(f *testing.F) {
	finals := finalsWithEvents(3)
	f.Add(writeAll(f, finals[3], finals[2], finals[1]))
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, err := readAll(data); err != nil && !errors.Is(err, errFormat) {
			t.Fatal(err)
		}
	})
}
