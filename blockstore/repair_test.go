package blockstore

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// repairAll repairs the chain from the commit height downward, as a node would with blocks fetched from its peers. It
// returns the heights that it repaired.
func repairAll(t *testing.T, s *Store, blocks []*block.Block) (repaired []block.Height) {
	t.Helper()
	c := s.Committed()
	want := c.Hash
	for h := c.Height; ; h-- {
		if _, err := s.CheckBlock(h, want, testSigners); err != nil {
			if !IsCorruption(err) {
				t.Fatal(err)
			}
			if err := s.RepairBlock(block.Final{Block: blocks[h], Signature: block.Sign(testKey, blocks[h].Hash())},
				want); err != nil {
				t.Fatal(err)
			}
			if _, err := s.CheckBlock(h, want, testSigners); err != nil {
				t.Errorf("after the repair: %v", err)
			}
			repaired = append(repaired, h)
		}
		if h == 0 {
			return repaired
		}
		want = blocks[h].Header.Parent
	}
}

// CheckBlock must detect every missing or incorrect record of a block, and RepairBlock must rewrite it.
func TestRepairBlock(t *testing.T) {
	_, blocks := goodDir(t)
	other := child(blocks[2], "stranger", 1)
	for name, c := range map[string]struct {
		edit func(db *pebble.DB) error
		want int
	}{
		"nothing": {func(*pebble.DB) error { return nil }, 0},
		"block": {func(db *pebble.DB) error {
			return db.Set(heightKey(spaceBlock, 3), []byte("x"), pebble.Sync)
		}, 1},
		"block lost": {func(db *pebble.DB) error { return db.Delete(heightKey(spaceBlock, 3), pebble.Sync) }, 1},
		"another": {func(db *pebble.DB) error {
			return db.Set(heightKey(spaceBlock, 3), encodeBlock(other), pebble.Sync)
		}, 1},
		"genesis": {func(db *pebble.DB) error { return db.Delete(heightKey(spaceBlock, 0), pebble.Sync) }, 1},
		"commit":  {func(db *pebble.DB) error { return db.Delete(heightKey(spaceBlock, 8), pebble.Sync) }, 1},
		"hash":    {func(db *pebble.DB) error { return db.Delete(heightKey(spaceHash, 3), pebble.Sync) }, 1},
		"height": {func(db *pebble.DB) error {
			return db.Delete(hashKey(spaceHeight, blocks[3].Hash()), pebble.Sync)
		}, 1},
		"tx": {func(db *pebble.DB) error {
			return db.Delete(hashKey(spaceTx, blocks[3].Txs[0].Hash()), pebble.Sync)
		}, 1},
		"signature": {func(db *pebble.DB) error {
			return db.Set(heightKey(spaceSignature, 3), append(make([]byte, 63), 1), pebble.Sync)
		}, 1},
		"certificate": {func(db *pebble.DB) error {
			return db.Set(heightKey(spaceCTerm, 3), []byte("x"), pebble.Sync)
		}, 1},
		"neighbours": {func(db *pebble.DB) error {
			return db.DeleteRange(heightKey(spaceBlock, 2), heightKey(spaceBlock, 6), pebble.Sync)
		}, 4},
	} {
		t.Run(name, func(t *testing.T) {
			fs, _ := goodDir(t)
			corruptStore(t, fs, c.edit)
			s := mustOpen(t, fs)
			if repaired := repairAll(t, s, blocks); len(repaired) != c.want {
				t.Errorf("repaired %v", repaired)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			rep, err := VerifyDir(fs, testDir, testSigners, blocks[0].Hash(), nil)
			if err != nil || !rep.OK() {
				t.Errorf("%v %v", err, rep.Problems)
			}
		})
	}
}

// RepairBlock must reject blocks that are not in the local chain, and heights that are not committed.
func TestRepairRefusesOtherBlocks(t *testing.T) {
	fs, blocks := goodDir(t)
	s := mustOpen(t, fs)
	stranger := child(blocks[2], "stranger", 1)
	for _, c := range []struct {
		b    *block.Block
		want block.Hash
	}{
		{stranger, blocks[3].Hash()},
		{blocks[9], blocks[9].Hash()},
		{child(blocks[7], "x", 1), child(blocks[7], "x", 1).Hash()},
	} {
		if err := s.RepairBlock(block.Final{Block: c.b}, c.want); !errors.Is(err, errBlockMismatch) {
			t.Errorf("%d: %v", c.b.Header.Height, err)
		}
	}
	if _, err := s.TrustedHash(9); !errors.Is(err, ErrNotFinal) {
		t.Errorf("hash of what is not committed: %v", err)
	}
	for h := range block.Height(9) {
		if got, err := s.TrustedHash(h); err != nil || got != blocks[h].Hash() {
			t.Errorf("hash at %d: %v %v", h, got, err)
		}
	}
}

// An unreadable table file is handled like any other corruption: the lost data is detected and rewritten. Afterwards
// reads, writes and restarts work, even though the corrupt table still exists.
func TestRepairOfCorruptTables(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	blocks := chain(60)
	disk := dirAfterKill(t, Batch{Append: blocks[:1]},
		Batch{Append: blocks[1:], Commit: commitTo(blocks[58], 1, 1), Signed: signed(blocks[1:59]...)})
	if err := mustOpen(t, disk).Close(); err != nil { // moves the data into tables
		t.Fatal(err)
	}
	repaired := 0
	for _, name := range files(t, disk) {
		if !strings.HasSuffix(name, ".sst") {
			continue
		}
		for at := 100; at < len(readFile(t, disk, name)); at += 1 + len(readFile(t, disk, name))/effort(12, 12, 4) {
			corrupted := disk.CrashClone(vfs.CrashCloneCfg{})
			flipByte(t, corrupted, name, at)
			s, err := Open(testOptions(corrupted))
			if err != nil {
				continue // Open refuses it, see TestCorruptionOfAnyByte
			}
			n := len(repairAll(t, s, blocks))
			repaired += n
			for h := range block.Height(59) {
				if b, err := s.Block(h); err != nil || b.Hash() != blocks[h].Hash() {
					t.Errorf("byte %d of %s: block %d: %v", at, name, h, err)
				}
			}
			tip, _ := s.Tip()
			write(t, s, Batch{Append: []*block.Block{child(blocks[tip], "main", int(tip)%3)}})
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			again := mustOpen(t, corrupted)
			if left := repairAll(t, again, blocks); len(left) > 0 {
				t.Errorf("byte %d of %s: after a start %v are damaged again", at, name, left)
			}
			if err := again.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if repaired == 0 {
		t.Error("nothing was repaired")
	}
}

// After a power failure during a repair, the block must be either still corrupt or fully repaired.
func TestRepairSurvivesCrashes(t *testing.T) {
	fs, blocks := goodDir(t)
	corruptStore(t, fs, func(db *pebble.DB) error {
		return db.DeleteRange(heightKey(spaceBlock, 2), heightKey(spaceBlock, 6), pebble.Sync)
	})
	_ = fs
	crashable := vfs.NewCrashableMem()
	s := mustOpen(t, crashable)
	write(t, s, Batch{Append: blocks, Commit: commitTo(blocks[8], 1, 1), Signed: signed(blocks[1:8]...)})
	if err := s.db.DeleteRange(heightKey(spaceBlock, 2), heightKey(spaceBlock, 6), pebble.Sync); err != nil {
		t.Fatal(err)
	}
	for h := block.Height(5); h >= 2; h-- {
		if err := s.RepairBlock(block.Final{Block: blocks[h], Signature: block.Sign(testKey, blocks[h].Hash())},
			blocks[h].Hash()); err != nil {
			t.Fatal(err)
		}
		after := mustOpen(t, crashable.CrashClone(vfs.CrashCloneCfg{}))
		for at := block.Height(2); at <= 5; at++ {
			if _, err := after.CheckBlock(at, blocks[at].Hash(), testSigners); (err == nil) != (at >= h) {
				t.Errorf("after the repair of %d: %d: %v", h, at, err)
			}
		}
		if err := after.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
