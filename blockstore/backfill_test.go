package blockstore

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// finals returns the ledger's blocks at heights from through to, inclusive, with their signatures.
func (l *ledger) finals(from, to int) []block.Final {
	var out []block.Final
	for _, b := range l.blocks[from : to+1] {
		out = append(out, block.Final{Block: b, Signature: block.Sign(testKey, b.Hash()), Events: testEvents(b), CTerm: 3})
	}
	return out
}

// prependAll backfills all blocks below the store's base, three at a time.
func (l *ledger) prependAll(s *Store) error {
	for base := int(s.Base()); base > 1; base = int(s.Base()) {
		if err := s.PrependBlocks(l.finals(max(base-3, 1), base-1)); err != nil {
			return err
		}
	}
	return nil
}

// checkPrepended checks that the store contains every block from base upward, and no older blocks.
func (l *ledger) checkPrepended(tb testing.TB, s *Store, base int) {
	tb.Helper()
	if int(s.Base()) != base {
		tb.Fatalf("base %d, want %d", s.Base(), base)
	}
	for h, b := range l.blocks[:int(s.Committed().Height)+1] {
		f, err := s.Final(b.Header.Height)
		if h > 0 && (h >= base) != (err == nil) {
			tb.Fatalf("block %d, base %d: %v", h, base, err)
		}
		if err == nil && h > 0 && (f.Block.Hash() != b.Hash() ||
			!block.VerifySignature(testPub(), b.Hash(), f.Signature)) {
			tb.Fatalf("block %d is another one", h)
		}
		for i, tx := range b.Txs {
			at, index, ok, err := s.Lookup(tx.Hash())
			if err != nil || ok != (h >= base) || ok && (at != b.Header.Height || int(index) != i) {
				tb.Fatalf("transaction of block %d, base %d: %d %d %v %v", h, base, at, index, ok, err)
			}
		}
	}
}

func TestPrependBlocks(t *testing.T) {
	l := newLedger(t, 50)
	fs := vfs.NewMem()
	s := mustOpen(t, fs)
	write(t, s, Batch{Append: l.blocks[:1]})
	if err := s.PrependBlocks(l.finals(1, 2)); !errors.Is(err, ErrNotParent) {
		t.Errorf("nothing to fill in: %v", err)
	}
	if _, err := l.installAt(t, s, 40, 7, nil); err != nil {
		t.Fatal(err)
	}
	other := chain(45) // blocks of another chain
	strange := []block.Final{{Block: other[39]}}
	swapped := l.finals(37, 39)
	swapped[0], swapped[1] = swapped[1], swapped[0]
	for name, bad := range map[string][]block.Final{
		"none": nil, "a gap at the top": l.finals(36, 38), "too high": l.finals(38, 40), "another chain": strange,
		"out of order":    swapped,
		"from genesis on": l.finals(0, 39), "a gap": append(l.finals(36, 37), l.finals(39, 39)...),
	} {
		if err := s.PrependBlocks(bad); !errors.Is(err, ErrNotParent) {
			t.Errorf("%s: %v", name, err)
		}
	}
	l.checkPrepended(t, s, 40)
	if err := s.PrependBlocks(l.finals(30, 39)); err != nil {
		t.Fatal(err)
	}
	l.checkPrepended(t, s, 30)
	if n, err := s.CTermAt(30); err != nil || n != 3 {
		t.Errorf("certificate %d %v", n, err)
	}
	audit(t, fs, s)
	s = mustOpen(t, fs)
	l.checkPrepended(t, s, 30)
	// Pruned blocks can be added again.
	if err := l.run(t.Context(), s, func() {}); err != nil {
		t.Fatal(err)
	}
	l.checkPrepended(t, s, 42)
	if err := l.prependAll(s); err != nil {
		t.Fatal(err)
	}
	l.checkPrepended(t, s, 1)
	audit(t, fs, s)
}

func TestPrependDownToGenesis(t *testing.T) {
	l := newLedger(t, 50)
	fs := vfs.NewMem()
	s := mustOpen(t, fs)
	write(t, s, Batch{Append: l.blocks[:1]})
	if _, err := l.installAt(t, s, 40, 7, nil); err != nil {
		t.Fatal(err)
	}
	if err := l.prependAll(s); err != nil {
		t.Fatal(err)
	}
	l.checkPrepended(t, s, 1)
	if rep := audit(t, fs, s); rep.Tip != 40 || rep.Base > 1 {
		t.Errorf("%+v", rep)
	}
}

// After a crash during a backfill, the chain must be intact from the store's base upward, and the backfill must be
// able to resume.
func TestCrashInPrependBlocks(t *testing.T) {
	l, step := newLedger(t, 25), crashStep(t)
	for _, percent := range []int{0, 50, 100} {
		between := 0
		for k := 1 + int64(percent)/25%step; ; k += step {
			mem := vfs.NewCrashableMem()
			var ops atomic.Int64
			var begun atomic.Bool
			var crashed *vfs.MemFS
			cfg := vfs.CrashCloneCfg{
				UnsyncedDataPercent: percent,
				RNG:                 rand.New(rand.NewPCG(uint64(k), uint64(percent))),
			}
			s, err := Open(testOptions(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if begun.Load() && changesDisk(op) && ops.Add(1) == k {
					crashed = mem.CrashClone(cfg)
				}
				return nil
			}))))
			if err != nil {
				t.Fatal(err)
			}
			write(t, s, Batch{Append: l.blocks[:1]})
			if _, err := l.installAt(t, s, 20, 7, nil); err != nil {
				t.Fatal(err)
			}
			begun.Store(true)
			if err := l.prependAll(s); err != nil {
				t.Fatal(err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if crashed == nil {
				break
			}
			s = mustOpen(t, crashed)
			base := int(s.Base())
			l.checkPrepended(t, s, base)
			if base > 1 && base < 20 {
				between++
			}
			audit(t, crashed, s)
			s = mustOpen(t, crashed)
			if err := l.prependAll(s); err != nil {
				t.Fatalf("operation %d: cannot continue from %d: %v", k, base, err)
			}
			l.checkPrepended(t, s, 1)
			audit(t, crashed, s)
		}
		if step == 1 && percent > 0 && between == 0 {
			t.Errorf("%d%%: no crash in between", percent)
		}
	}
}
