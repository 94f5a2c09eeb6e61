package blockstore

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// Each read must notice a record that is well formed, but does not belong to the chain.
func TestReadsDetectWrongRecords(t *testing.T) {
	const tip = 5
	l := emptyLedger(tip)
	b := l.blocks[3]
	withStore := func(read func(*Store) bool) func(*testing.T, vfs.FS) bool {
		return func(t *testing.T, fs vfs.FS) bool {
			t.Helper()
			s := mustOpen(t, fs)
			defer func() { must(t, s.Close()) }()
			return read(s)
		}
	}
	readsBlock := withStore(func(s *Store) bool { _, err := s.Block(3); return err == nil })
	readsEvents := withStore(func(s *Store) bool { _, err := s.Events(3); return err == nil })
	findsBlock := withStore(func(s *Store) bool { _, err := s.BlockByHash(b.Hash()); return err == nil })
	checks := withStore(func(s *Store) bool { _, err := s.CheckBlock(3, b.Hash(), nil); return err == nil })
	scans := withStore(func(s *Store) bool { _, _, ok := s.ScanBlocks(1, 3, b.Hash()); return ok })
	readsOffline := func(t *testing.T, fs vfs.FS) bool {
		t.Helper()
		r, err := OpenReader(fs, testDir)
		if err == nil {
			_, err = r.Final(tip)
			must(t, r.Close())
		}
		return err == nil
	}
	wrongHash := put(heightKey(spaceBlock, 3),
		slices.Concat(encodeBlock(b)[:block.HashBytes], encodeBlock(sibling(b))[block.HashBytes:]))
	wrongHeight := put(heightKey(spaceBlock, 3), encodeBlock(l.blocks[2]))
	for name, c := range map[string]struct {
		edit     func(*pebble.DB) error
		succeeds func(*testing.T, vfs.FS) bool
	}{
		"block hash":     {wrongHash, readsBlock},
		"block height":   {wrongHeight, readsBlock},
		"header hash":    {wrongHash, readsEvents},
		"header height":  {wrongHeight, readsEvents},
		"by hash":        {replaceBlock(sibling(b)), findsBlock},
		"check hash":     {replaceBlock(sibling(b)), checks},
		"scan parent":    {replaceBlock(sibling(l.blocks[2])), scans},
		"scan last":      {replaceBlock(sibling(b)), scans},
		"scan index":     {flip(heightKey(spaceHash, 2)), scans},
		"scan signature": {put(heightKey(spaceSignature, 2), make([]byte, block.SignatureBytes)), scans},
		"reader commit":  {replaceBlock(sibling(l.blocks[tip])), readsOffline},
		"reader events":  {flip(heightKey(spaceEvents, tip)), readsOffline},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s := l.storeUpTo(t, fs, tip)
			must(t, s.Close())
			if !c.succeeds(t, fs) {
				t.Fatal("the read fails in an intact directory")
			}
			corruptStore(t, fs, c.edit)
			if c.succeeds(t, fs) {
				t.Error("the read succeeds despite the wrong record")
			}
		})
	}
}

// VerifyDir tolerates a fork in a detached range, but must not mistake corruption for such a fork.
func TestVerifyCorruptDetachedRange(t *testing.T) {
	l := emptyLedger(5)
	rotated := &block.Signers{First: testSigners.First, Rotations: []block.Rotation{
		{Grant: block.Grant{PublicKey: testSigners.First}, From: 1},
	}}
	for want, edit := range map[string]func(*pebble.DB) error{
		"does not verify":   flip(heightKey(spaceSignature, 2)),
		"wrongly indexed":   put(hashKey(spaceTx, l.blocks[2].Txs[0].Hash()), txRef{height: 5}.encode()),
		"has a parent hash": replaceBlock(altered(l.blocks[0], func(h *block.Header) { h.Parent[0]++ })),
	} {
		fs := vfs.NewMem()
		s := l.storeUpTo(t, fs, 2)
		installEmpty(t, s, l.blocks[5], false)
		must(t, s.Close())
		if rep, err := VerifyDir(fs, testDir, rotated, block.Hash{}, nil); err != nil || !rep.OK() {
			t.Fatalf("intact directory: problems %v, error %v", rep.Problems, err)
		}
		corruptStore(t, fs, edit)
		rep, err := VerifyDir(fs, testDir, rotated, block.Hash{}, nil)
		if err != nil || !strings.Contains(fmt.Sprint(rep.Problems), want) {
			t.Errorf("problems %v, error %v; want %q", rep.Problems, err, want)
		}
	}
}

func TestPrependChecksAncestors(t *testing.T) {
	l := emptyLedger(2)
	skipping := altered(l.blocks[2], func(h *block.Header) { h.Height++ })
	for name, c := range map[string]struct {
		genesis, snapshot *block.Block
		want              error
	}{
		"valid":          {l.blocks[0], l.blocks[2], nil},
		"other genesis":  {sibling(l.blocks[0]), l.blocks[2], ErrNotParent},
		"skipped height": {l.blocks[0], withEvents(skipping, eventsAt(3)), ErrNotParent},
	} {
		s := mustOpen(t, vfs.NewMem())
		write(t, s, Batch{Append: []*block.Block{c.genesis}})
		installEmpty(t, s, c.snapshot, false)
		if err := s.PrependBlocks(l.finals(1, 1)); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

func TestReplacementBatch(t *testing.T) {
	blocks := chain(2)
	s := mustOpen(t, vfs.NewMem())
	write(t, s, Batch{Append: blocks})
	if b, err := s.ReplacementBatch(blocks[1:]); err != nil || b.Cut != nil {
		t.Errorf("the stored blocks: %+v, %v", b, err)
	}
	fork := []*block.Block{blocks[1], sibling(blocks[2])}
	if b, err := s.ReplacementBatch(fork); err != nil || !slices.Equal(b.Append, fork[1:]) || *b.Cut != 1 {
		t.Errorf("a fork: %+v, %v", b, err)
	}
}

func TestSnapshotIsUntrusted(t *testing.T) {
	l := emptyLedger(3)
	s := l.storeUpTo(t, vfs.NewMem(), 1)
	installEmpty(t, s, l.blocks[3], false)
	for trusted, want := range []block.Height{3, 3, 3, 0} {
		must(t, s.TrustUpTo(block.Height(trusted)))
		if got, err := s.UntrustedSnapshot(); err != nil || got != want {
			t.Errorf("trusted up to %d: got %d (%v), want %d", trusted, got, err, want)
		}
	}
}

// A snapshot reuses stored nodes only if they have the wanted hash.
func TestSnapshotReusesOnlyMatchingNodes(t *testing.T) {
	fs, blocks := goodDir(t)
	s := mustOpen(t, fs)
	other, err := merkle.Empty(nil).Update([]merkle.Change{{Key: []byte("c"), Value: []byte("3")}})
	must(t, err)
	local, fetched, unknown := merkle.Hash(blocks[0].Header.StateRoot), other.Root(), merkle.Hash{1}
	w, err := s.NewSnapshotWriter(t.Context())
	must(t, err)
	defer w.Close()
	id, err := (&stateCopier{t: w, from: other}).subtree(nil, fetched)
	must(t, err)
	for _, hash := range []merkle.Hash{local, unknown, fetched} {
		if _, found, err := w.Find(nil, hash); err != nil || found != (hash != unknown) {
			t.Errorf("Find(%x) = %t, %v", hash, found, err)
		}
		if node, err := w.LocalNode(nil, hash); err != nil || (node != nil) != (hash == local) {
			t.Errorf("LocalNode(%x) = %x, %v", hash, node, err)
		}
	}

	snapshot, err := w.Finish(block.Final{Block: blocks[10]})
	must(t, err)
	write(t, s, Batch{Install: snapshot})
	if _, err := s.Node(id); !errors.Is(err, ErrNotFound) {
		t.Errorf("a node of another state survived the install: %v", err)
	}
}

func TestScanStateDetectsMissingNode(t *testing.T) {
	fs, _ := goodDir(t)
	s := mustOpen(t, fs)
	scan := func() error { return s.ScanState(mustCheckpoint(t, s), func(int) error { return nil }) }
	must(t, scan())
	must(t, drop(seqKey(spaceNode, 1))(s.db))
	if err := scan(); !errors.Is(err, errUnbalanced) {
		t.Error(err)
	}
}

// No write may replace a committed block, or a lost block that was acknowledged in the current term.
func TestForkInvariants(t *testing.T) {
	panics := func(s *Store, b Batch, want string) {
		t.Helper()
		g := s.newGroup() // used directly, because a panic in the writer would end the test
		defer func() {
			if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
				t.Errorf("got %s, want a panic with %q", got, want)
			}
			must(t, g.pb.Close())
		}()
		must(t, g.add(b))
		g.writePosition()
	}
	withParent := altered(genesis(), func(h *block.Header) { h.Parent[0]++ })
	panics(mustOpen(t, vfs.NewMem()), Batch{Append: []*block.Block{withParent}}, "must start with genesis")

	fs, blocks := goodDir(t)
	corruptStore(t, fs, drop(heightKey(spaceBlock, 10)))
	s := mustOpen(t, fs)
	panics(s, Batch{Install: &SnapshotInstall{Final: block.Final{Block: sibling(blocks[8])}}}, "I12: install")
	replacement := Batch{Append: []*block.Block{sibling(blocks[10])}}
	panics(s, replacement, "replaces acknowledged block")
	replacement.Synced = new(uint64(1))
	write(t, s, replacement)
	must(t, s.Close())
	if rep, err := VerifyDir(fs, testDir, testSigners, block.Hash{}, nil); err != nil || !rep.OK() {
		t.Errorf("after a replacement in a later term: problems %v, error %v", rep.Problems, err)
	}
}

// Recovery replays only the records that the latest session wrote, at the offset where it wrote them.
func TestJournalIgnoresStrayRecords(t *testing.T) {
	for name, change := range map[string]func(*journalRecord){
		"valid":           func(*journalRecord) {},
		"earlier session": func(r *journalRecord) { r.sessionStart-- },
		"other offset":    func(r *journalRecord) { r.at += pageBytes },
	} {
		first := journalRecord{mirrorBytes: testRing, number: 2, sessionStart: 2, seq: 1, copies: []groupCopy{{seq: 1}}}
		latest := journalRecord{mirrorBytes: testRing, at: pageBytes, number: 3, sessionStart: 2, seq: 1}
		change(&first)
		fs := vfs.NewMem()
		must(t, MakeDir(fs, testDir))
		writeFile(t, fs, journalName, latest.encode(first.encode(nil)))
		found, err := scanJournal(fs, testDir)
		must(t, err)
		if _, replays := found.groupsAfter(0); replays != (name == "valid") {
			t.Errorf("%s: replayed = %t", name, replays)
		}
	}
}
