package archive

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/storetest"
)

func readAll(history []byte) (all []OldBlock, err error) {
	err = ReadHistory(bytes.NewReader(history), func(b OldBlock) error {
		all = append(all, b)
		return nil
	})
	return all, err
}

// someHistory returns a history export of blocks 9 down to 3. Block 9 contains events.
func someHistory(tb testing.TB) ([]OldBlock, []byte) {
	tb.Helper()
	var exported, written bytes.Buffer
	if err := ExportHistory(tb.Context(), &exported, source(tb, 14), signers, 3, 9); err != nil {
		tb.Fatal(err)
	}
	all, errRead := readAll(exported.Bytes())
	w, errWrite := NewHistoryWriter(&written)
	if err := errors.Join(errRead, errWrite); err != nil || len(all) != 7 {
		tb.Fatal(len(all), err)
	}
	all[0].Events = &block.Events{Height: 9, List: []block.Event{{Type: "paid", Fields: []byte("{}")}}}
	for _, b := range all {
		errWrite = errors.Join(errWrite, w.Write(b))
	}
	if err := errors.Join(errWrite, w.Close()); err != nil {
		tb.Fatal(err)
	}
	return all, written.Bytes()
}

func TestHistory(t *testing.T) {
	want, history := someHistory(t)
	got, err := readAll(history)
	if err != nil || len(got) != len(want) || !reflect.DeepEqual(got[0].Events, want[0].Events) ||
		got[0].Height() != 9 {
		t.Fatal(got, err)
	}
	for i := 1; i < len(got); i++ {
		if !got[i].Precedes(got[i-1].Block, signers) || got[i].Precedes(got[i].Block, signers) {
			t.Errorf("block %d is not the parent of only the next one", got[i].Height())
		}
	}
	if got[1].Signature[0] ^= 1; got[1].Precedes(got[0].Block, signers) {
		t.Error("a block with a wrong signature counts")
	}
	for n := range history {
		if _, err := readAll(history[:n]); !errors.Is(err, errFormat) {
			t.Fatalf("the first %d of %d bytes: %v", n, len(history), err)
		}
	}
	err = ExportHistory(t.Context(), &bytes.Buffer{}, source(t, 14), block.Signers{First: block.KeyOf(user)}, 3, 9)
	if !blockstore.IsCorruption(err) {
		t.Errorf("blocks of another signer: %v", err)
	}
}

// A range whose gap can never be filled must still be exportable, in both formats.
func TestExportDetachedRange(t *testing.T) {
	fs, blocks := vfs.NewMem(), storetest.Chain(9)
	s := storetest.Open(t, fs)
	storetest.WriteChain(t, s, blocks[:4])
	sold := &block.Events{Height: 2, List: []block.Event{{Type: "sold", Fields: []byte(`{}`)}}}
	storetest.Write(t, s, blockstore.Batch{Results: []block.Result{{Height: sold.Height, Events: sold}}})
	storetest.Install(t, s, blocks[9])
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	dir, err := blockstore.OpenReader(fs, storetest.Dir)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close() //nolint:errcheck // only read from
	keys := block.Signers{First: block.KeyOf(storetest.Processor)}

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
	err = ReadHistory(&file, func(b OldBlock) error {
		heights = append(heights, b.Height())
		if (b.Events != nil) != (b.Height() == sold.Height) {
			t.Errorf("block %d has events %+v", b.Height(), b.Events)
		}
		return nil
	})
	if want := []block.Height{9, 3, 2, 1}; err != nil || !slices.Equal(heights, want) {
		t.Errorf("the history file contains blocks %v, %v; want %v", heights, err, want)
	}
}

func FuzzHistory(f *testing.F) {
	_, history := someHistory(f)
	f.Add(history)
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, err := readAll(data); err != nil && !errors.Is(err, errFormat) {
			t.Fatal(err)
		}
	})
}
