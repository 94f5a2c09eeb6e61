package blockstore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// emptyLedger returns a ledger of n blocks whose state is always empty, so that snapshots are cheap to install.
// Every block has events.
func emptyLedger(n int) *ledger {
	header := genesis().Header
	header.StateRoot = merkle.EmptyRoot()
	l := &ledger{blocks: []*block.Block{block.New(header, nil)}}
	for i := range n {
		l.blocks = append(l.blocks, withEvents(child(l.blocks[i], "main", 1), eventsAt(block.Height(i+1))))
	}
	return l
}

// installEmpty installs a snapshot of the empty state at block b.
func installEmpty(tb testing.TB, s *Store, b *block.Block, discardHistory bool) {
	tb.Helper()
	w, err := s.NewSnapshotWriter(tb.Context())
	must(tb, err)
	defer w.Close()
	snapshot, err := w.Finish(block.Final{Block: b, Signature: block.Sign(testKey, b.Hash()), Events: testEvents(b)})
	must(tb, err)
	snapshot.DiscardHistory = discardHistory
	write(tb, s, Batch{Install: snapshot})
}

// appendFinal appends committed and signed blocks, with their events.
func appendFinal(tb testing.TB, s *Store, blocks ...*block.Block) {
	tb.Helper()
	batch := Batch{
		Append: blocks, Commit: commitTo(blocks[len(blocks)-1], 1, blocks[0].Header.Height), Signed: signed(blocks...),
	}
	for _, b := range blocks {
		batch.Results = append(batch.Results, block.Result{Height: b.Header.Height, Events: testEvents(b)})
	}
	write(tb, s, batch)
}

// storeUpTo opens a store that contains the ledger's blocks up to height h.
func (l *ledger) storeUpTo(tb testing.TB, fs vfs.FS, h int) *Store {
	tb.Helper()
	s := mustOpen(tb, fs)
	write(tb, s, Batch{Append: l.blocks[:1]})
	appendFinal(tb, s, l.blocks[1:h+1]...)
	return s
}

func pruneBelow(tb testing.TB, s *Store, h block.Height) {
	tb.Helper()
	for more := true; more; {
		var err error
		more, err = s.PruneBlocks(h)
		must(tb, err)
	}
}

// checkHidden checks that no read reveals the block, its receipts or its events.
func checkHidden(tb testing.TB, s *Store, b *block.Block) {
	tb.Helper()
	h := b.Header.Height
	_, blockErr := s.Block(h)
	_, finalErr := s.Final(h)
	_, hashErr := s.HashAt(h)
	_, eventsErr := s.Events(h)
	_, checkErr := s.CheckBlock(h, b.Hash(), testSigners)
	for i, err := range []error{blockErr, finalErr, hashErr, eventsErr, checkErr} {
		if !errors.Is(err, ErrPruned) {
			tb.Fatalf("read %d of hidden block %d returned %v", i, h, err)
		}
	}
	_, signatureErr := s.Signature(h)
	_, byHashErr := s.BlockByHash(b.Hash())
	if !errors.Is(signatureErr, ErrNotFound) || !errors.Is(byHashErr, ErrNotFound) {
		tb.Fatalf("hidden block %d: signature %v, by hash %v", h, signatureErr, byHashErr)
	}
	if at, _, found, _ := s.Lookup(b.Txs[0].Hash()); found && at == h {
		tb.Fatalf("hidden block %d has a receipt", h)
	}
}

// historyModel is a naive model of which blocks a store contains.
type historyModel struct {
	*ledger
	tip      int
	hasBlock map[int]bool
}

func (m *historyModel) base() int {
	h := m.tip
	for m.hasBlock[h-1] {
		h--
	}
	return h
}

// step applies one random operation to both the store and the model.
func (m *historyModel) step(tb testing.TB, s *Store, rng *rand.Rand) {
	tb.Helper()
	n, base := 1+rng.IntN(6), m.base()
	switch rng.IntN(7) {
	case 0, 1:
		m.tip++
		appendFinal(tb, s, m.blocks[m.tip])
		m.hasBlock[m.tip] = true
	case 2, 3:
		if next := m.blocks[m.tip+1]; n > 3 { // the install must delete an unsigned and an uncommitted block
			write(tb, s, Batch{
				Append: []*block.Block{next, child(next, "fork", 1)}, Commit: commitTo(next, 1, next.Header.Height),
				Results: resultsOf(eventsAt(next.Header.Height + 1)),
			})
		}
		m.tip += n
		installEmpty(tb, s, m.blocks[m.tip], false)
		m.hasBlock[m.tip] = true
	case 4, 5:
		if from := max(base-n, 1); base > 1 {
			must(tb, s.PrependBlocks(m.finals(from, base-1)))
			for h := from; h < base; h++ {
				m.hasBlock[h] = true
			}
		}
	default:
		checkpoint, _ := s.Checkpoint()
		below := rng.IntN(int(checkpoint.Height) + 1)
		pruneBelow(tb, s, block.Height(below))
		for h := range below {
			m.hasBlock[h] = false
		}
	}
}

func (m *historyModel) check(tb testing.TB, s *Store) {
	tb.Helper()
	base, retainFrom := m.base(), block.Height(1)
	for i, b := range m.blocks[1 : m.tip+1] {
		h := b.Header.Height
		if got, err := s.RetainFrom(b.Header.TimeMs); err != nil || got != retainFrom {
			tb.Fatalf("RetainFrom(time of block %d) = %d, %v; want %d", h, got, err, retainFrom)
		}
		if m.hasBlock[i+1] {
			retainFrom = h
		}
		detached := slices.ContainsFunc(s.DetachedRanges(), func(r block.HeightRange) bool { return r.Contains(h) })
		if detached != (m.hasBlock[i+1] && i+1 < base) {
			tb.Fatalf("block %d: stored %t, base %d, but detached are %v", h, m.hasBlock[i+1], base, s.DetachedRanges())
		}
		if i+1 < base {
			checkHidden(tb, s, b)
			continue
		}
		_, err := s.Final(h)
		if at, _, found, lookupErr := s.Lookup(b.Txs[0].Hash()); err != nil || lookupErr != nil || !found || at != h {
			tb.Fatalf("block %d: %v; receipt at %d, %v", h, err, at, lookupErr)
		}
		if e, err := s.Events(h); e == nil || err != nil {
			tb.Fatalf("events of block %d: %+v, %v", h, e, err)
		}
	}
}

// In any sequence of installs, backfills, pruning steps and restarts, only pruning deletes a signed block.
func TestHistoryMatchesModel(t *testing.T) {
	const steps = 30
	l := emptyLedger(6*steps + 2)
	for seed := range effort[uint64](40, 10, 2) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng, fs := rand.New(rand.NewPCG(seed, 0)), vfs.NewMem()
			s := l.storeUpTo(t, fs, 1)
			m := &historyModel{l, 1, map[int]bool{1: true}}
			for i := range steps {
				m.step(t, s, rng)
				if i%10 == 9 {
					audit(t, fs, s)
					s = mustOpen(t, fs)
				}
				m.check(t, s)
			}
		})
	}
}

// After a crash at any write of two installs and their backfill, the oldest blocks and their events return without
// being fetched again.
func TestHistorySurvivesCrashes(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const kept = 10
	l, mem := emptyLedger(30), vfs.NewCrashableMem()
	must(t, l.storeUpTo(t, mem, kept).Close())
	var (
		mu    sync.Mutex
		disks []*vfs.MemFS
	)
	rng := rand.New(rand.NewPCG(1, 1))
	s := mustOpen(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if changesDisk(op) {
			for _, percent := range []int{50, 0, 100}[:effort(3, 1, 1)] {
				disks = append(disks, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}))
			}
		}
		return nil
	})))
	backfill := func(s *Store) {
		for base := int(s.Base()); base > kept+1; base = int(s.Base()) {
			must(t, s.PrependBlocks(l.finals(max(base-4, kept+1), base-1)))
			write(t, s, Batch{Election: []byte("term 1")}) // any synced write makes the backfill's progress durable
		}
	}
	installEmpty(t, s, l.blocks[20], false)
	appendFinal(t, s, l.blocks[21])
	installEmpty(t, s, l.blocks[30], false)
	backfill(s)
	must(t, s.Close())

	mostDetached := 0
	for _, disk := range disks {
		s := mustOpen(t, disk)
		mostDetached = max(mostDetached, len(s.DetachedRanges()))
		backfill(s)
		l.checkPrepended(t, s, min(int(s.Base()), 1))
		audit(t, disk, s) // also verifies the events of every block
	}
	if mostDetached != 2 {
		t.Errorf("no crash left more than %d detached ranges", mostDetached)
	}
}

// A detached range from an abandoned fork is never served, and pruning it preserves the receipt of a transaction that
// was executed on both forks.
func TestDetachedFork(t *testing.T) {
	l := emptyLedger(10)
	s := l.storeUpTo(t, vfs.NewMem(), 4)
	repeated := l.blocks[8].Txs
	lost := block.New(child(l.blocks[4], "fork", 0).Header, repeated)
	appendFinal(t, s, lost)
	installEmpty(t, s, l.blocks[10], false)
	checkHidden(t, s, lost)
	if err := s.PrependBlocks(l.finals(1, 9)); !errors.Is(err, ErrForked) || s.Base() != 6 {
		t.Fatalf("backfill into the fork: base %d, %v", s.Base(), err)
	}
	checkHidden(t, s, lost)
	pruneBelow(t, s, 6)
	must(t, l.prependAll(s))
	l.checkPrepended(t, s, 1)
}

func TestVerifyReportsDetachedFork(t *testing.T) {
	l := emptyLedger(10)
	// Another key is valid only for block 5, so the lost block is signed by a replaced key.
	rotated := &block.Signers{First: testSigners.First, Rotations: []block.Rotation{
		{From: 5}, {Grant: block.Grant{PublicKey: testSigners.First}, From: 6},
	}}
	for name, c := range map[string]struct {
		backfillTo int
		signers    *block.Signers
	}{
		"replaced key":         {9, rotated},
		"repeated transaction": {8, testSigners},
		"parent link":          {6, testSigners},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s := l.storeUpTo(t, fs, 4)
			appendFinal(t, s, block.New(child(l.blocks[4], "fork", 0).Header, l.blocks[8].Txs))
			installEmpty(t, s, l.blocks[10], false)
			must(t, s.PrependBlocks(l.finals(c.backfillTo, 9)))
			must(t, s.Close())
			rep, err := VerifyDir(fs, testDir, c.signers, block.Hash{}, nil)
			if err != nil || len(rep.Problems) != 1 || !errors.Is(rep.Problems[0], ErrForked) {
				t.Errorf("problems %v, error %v; want only ErrForked", rep.Problems, err)
			}
		})
	}
}

func TestInstallDiscardsHistoryOnRequest(t *testing.T) {
	l, fs := emptyLedger(10), vfs.NewMem()
	s := l.storeUpTo(t, fs, 4)
	installEmpty(t, s, l.blocks[7], false)
	installEmpty(t, s, l.blocks[10], true)
	if rep := audit(t, fs, s); rep.Signed != 1 || len(rep.Detached) > 0 {
		t.Errorf("%d signed blocks are left, detached are %v", rep.Signed, rep.Detached)
	}
}

// A detached block cannot be repaired, so its corruption must not stop pruning.
func TestPruneCorruptDetachedBlock(t *testing.T) {
	l, fs := emptyLedger(10), vfs.NewMem()
	s := l.storeUpTo(t, fs, 5)
	installEmpty(t, s, l.blocks[10], false)
	must(t, s.Close())
	corruptStore(t, fs, func(db *pebble.DB) error { return db.Set(heightKey(spaceBlock, 3), []byte("rot"), pebble.Sync) })
	s = mustOpen(t, fs)
	if h, err := s.RetainFrom(l.blocks[5].Header.TimeMs); err != nil || h > 4 {
		t.Errorf("RetainFrom = %d, %v; want at most 4", h, err)
	}
	pruneBelow(t, s, 5)
	if got := s.DetachedRanges(); !slices.Equal(got, []block.HeightRange{{From: 5, To: 5}}) {
		t.Errorf("detached are %v", got)
	}
}
