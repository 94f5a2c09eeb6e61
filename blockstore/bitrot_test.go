package blockstore

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
)

func readFile(t *testing.T, fs vfs.FS, name string) []byte {
	t.Helper()
	f, err := fs.Open(fs.PathJoin(testDir, name))
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(f)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return b
}

func writeFile(t *testing.T, fs vfs.FS, name string, b []byte) {
	t.Helper()
	f, err := fs.Create(fs.PathJoin(testDir, name), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Write(slices.Clone(b)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}

// flipByte corrupts one byte of a file.
func flipByte(t *testing.T, fs vfs.FS, name string, at int) {
	t.Helper()
	b := readFile(t, fs, name)
	b[at] ^= 0x10
	writeFile(t, fs, name, b)
}

// files returns the names of the files in the test directory.
func files(t *testing.T, fs vfs.FS) []string {
	t.Helper()
	names, err := fs.List(testDir)
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(names)
	return names
}

// logFile returns the name of the only non-empty log file.
func logFile(t *testing.T, fs vfs.FS) string {
	t.Helper()
	for _, name := range files(t, fs) {
		if strings.HasSuffix(name, ".log") && len(readFile(t, fs, name)) > 0 {
			return name
		}
	}
	t.Fatal("no log")
	return ""
}

// dirAfterKill returns the directory left by a process that wrote the batches and was then killed with SIGKILL. Both
// the log and the journal are complete.
func dirAfterKill(t *testing.T, batches ...Batch) *vfs.MemFS {
	t.Helper()
	mem := vfs.NewCrashableMem()
	s := mustOpen(t, mem)
	for _, b := range batches {
		write(t, s, b)
	}
	s.wal.sync()
	return mem.CrashClone(vfs.CrashCloneCfg{})
}

// dirWithoutLastWrite is like dirAfterKill, but the last batch is missing from the log.
func dirWithoutLastWrite(t *testing.T, batches ...Batch) *vfs.MemFS {
	t.Helper()
	mem := vfs.NewCrashableMem()
	s := mustOpen(t, mem)
	last := len(batches) - 1
	for _, b := range batches[:last] {
		write(t, s, b)
	}
	s.wal.sync()
	disk := mem.CrashClone(vfs.CrashCloneCfg{})
	write(t, s, batches[last])
	writeFile(t, disk, journalName, readFile(t, mem.CrashClone(vfs.CrashCloneCfg{}), journalName))
	return disk
}

// ackedHistory returns acknowledged batches with blocks, terms, a commit and the election's hard state.
func ackedHistory(blocks []*block.Block) []Batch {
	return []Batch{
		{Append: blocks[:1]},
		{Election: []byte("term 4, vote a"), Synced: new(uint64(4)), Append: blocks[1:4]},
		{Append: blocks[4:5], Commit: commitTo(blocks[3], 4, 1), Signed: signed(blocks[1:4]...)},
		{Append: blocks[5:6], Election: []byte("term 5, vote b")},
	}
}

// This test corrupts single bytes throughout a directory, after both a kill and a clean shutdown. Acknowledged data
// must never be lost silently: either Open refuses the directory, or it reports the missing blocks, or all data is
// intact. The promised position must never move backward, and the store must never return a wrong block.
func TestCorruptionOfAnyByte(t *testing.T) {
	blocks := chain(5)
	step := effort(131, 499, 499)
	clean := dirAfterKill(t, ackedHistory(blocks)...)
	reopened := clean.CrashClone(vfs.CrashCloneCfg{}) // the log is empty, and all data is in tables
	s := mustOpen(t, reopened)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for name, disk := range map[string]*vfs.MemFS{"log": clean, "tables": reopened} {
		outcomes := map[string]int{}
		for _, file := range files(t, disk) {
			content := readFile(t, disk, file)
			size := len(content)
			for at := 0; at < size; at += step {
				if file == journalName && content[at] == 0 && at%509 > 0 { // mostly empty
					continue
				}
				corrupted := disk.CrashClone(vfs.CrashCloneCfg{})
				flipByte(t, corrupted, file, at)
				outcomes[openCorrupt(t, corrupted, blocks, fmt.Sprintf("%s: byte %d of %s", name, at, file))]++
			}
		}
		t.Logf("%s: %v", name, outcomes)
		if outcomes["whole"] == 0 || outcomes["refused"] == 0 {
			t.Errorf("%s: %v", name, outcomes)
		}
	}
}

// openCorrupt opens a corrupt directory and checks that no acknowledged data was silently lost.
func openCorrupt(t *testing.T, disk *vfs.MemFS, blocks []*block.Block, what string) string {
	t.Helper()
	s, err := Open(testOptions(disk))
	if err != nil {
		return "refused"
	}
	defer func() {
		if err := s.Close(); err != nil {
			t.Errorf("%s: close: %v", what, err)
		}
	}()
	if synced, h, tip := s.Position(); synced != 4 || h != 5 || tip != blocks[5].Hash() {
		t.Errorf("%s: position %d %d %s", what, synced, h, tip)
	}
	if got := string(s.Election()); got != "term 5, vote b" {
		t.Errorf("%s: election %q", what, got)
	}
	out := "whole"
	tip, _ := s.Tip()
	for h := range block.Height(6) {
		b, err := s.Block(h)
		var corruption *CorruptionError
		switch {
		case err == nil && b.Hash() != blocks[h].Hash():
			t.Errorf("%s: another block at %d", what, h)
		case err == nil:
		case h > tip && s.MissingTail() != nil && errors.Is(err, ErrNotFound):
			out = "lost"
		case errors.As(err, &corruption):
			out = "corruption named"
		default:
			t.Errorf("%s: block %d: %v", what, h, err)
		}
	}
	if (out == "lost") != (s.MissingTail() != nil) {
		t.Errorf("%s: %s, lost %+v", what, out, s.MissingTail())
	}
	return out
}

// Pebble mistakes corruption at the end of its log for a torn write, and discards the data. Whichever byte is corrupt,
// the store must restore that data from the journal, and later writes must survive too.
func TestCorruptEndOfLog(t *testing.T) {
	blocks := chain(8)
	batches := append(ackedHistory(blocks), Batch{Append: blocks[6:7], NoSync: true},
		Batch{Commit: commitTo(blocks[4], 4, 4), Append: blocks[7:]})
	var sizes []int
	for i := range batches {
		disk := dirAfterKill(t, batches[:i+1]...)
		sizes = append(sizes, len(readFile(t, disk, logFile(t, disk))))
	}
	disk := dirAfterKill(t, batches...)
	want := fingerprint(t, mustOpen(t, disk.CrashClone(vfs.CrashCloneCfg{})))
	log := logFile(t, disk)
	put, step := 0, effort(17, 97, 97)
	for at := sizes[3]; at < sizes[5]; at += step {
		corrupted := disk.CrashClone(vfs.CrashCloneCfg{})
		flipByte(t, corrupted, log, at)
		s := mustOpen(t, corrupted)
		if got := fingerprint(t, s); got != want {
			t.Fatalf("byte %d:\n%swant\n%s", at, got, want)
		}
		if s.MissingTail() != nil {
			t.Errorf("byte %d: %+v", at, s.MissingTail())
		}
		put++
		// The restored data is no longer in the log, so further corruption would affect a different group.
		write(t, s, Batch{Election: []byte("term 6")})
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		again := mustOpen(t, corrupted)
		if got := fingerprint(t, again); got != strings.Replace(want, "term 5, vote b", "term 6", 1) {
			t.Fatalf("byte %d, later:\n%s", at, got)
		}
	}
	if put < 3 {
		t.Errorf("only %d bytes", put)
	}
}

// largeChild returns a block that is too large for a journal record.
func largeChild(parent *block.Block) *block.Block {
	h := parent.Header
	h.Parent, h.Height = parent.Hash(), h.Height+1
	var txs []*block.Tx
	for i := range 2 {
		payload := incompressible(block.MaxPayloadBytes, i)
		txs = append(txs, block.SignTx(testKey, payload))
	}
	return block.New(h, txs)
}

// Corruption at the end of the log can destroy a block that was too large for the journal. The node must then keep its
// hard state and report the promised position, even across restarts, until it has fetched the block again.
func TestCorruptLargeWrite(t *testing.T) {
	blocks := chain(5)
	big := largeChild(blocks[5])
	bigger := largeChild(big)
	disk := dirWithoutLastWrite(t, append(ackedHistory(blocks),
		Batch{Append: []*block.Block{big, bigger}, Synced: new(uint64(6)), Election: []byte("term 6")})...)
	rep, err := VerifyDir(disk, testDir, testSigners, blocks[0].Hash(), nil)
	if err != nil || rep.OK() {
		t.Errorf("VerifyDir: %v, %v", rep, err)
	}
	for start := range 3 {
		s := mustOpen(t, disk)
		if h, tip := s.Tip(); h != 5 || tip != blocks[5].Hash() || s.SyncedTerm() != 4 {
			t.Fatalf("start %d: tip %d %s of %d", start, h, tip, s.SyncedTerm())
		}
		want := MissingTail{SyncedTerm: 6, Height: 7, Tip: bigger.Hash()}
		if l := s.MissingTail(); l == nil || l.SyncedTerm != want.SyncedTerm || l.Height != want.Height ||
			l.Tip != want.Tip || len(l.BlocksAboveTip) > 0 {
			t.Fatalf("start %d: lost %+v", start, l)
		}
		if got := string(s.Election()); got != "term 6" && start == 0 {
			t.Errorf("election %q", got)
		}
		// This write must preserve the promised position in both the log and the journal.
		write(t, s, Batch{Election: fmt.Appendf(nil, "term %d", 7+start)})
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	s := mustOpen(t, disk)
	write(t, s, Batch{Append: []*block.Block{big}})
	if s.MissingTail() == nil {
		t.Error("half of it is back, and the promised position is lost")
	}
	write(t, s, Batch{Append: []*block.Block{bigger}, Synced: new(uint64(6))})
	if synced, h, tip := s.Position(); s.MissingTail() != nil || synced != 6 || h != 7 || tip != bigger.Hash() {
		t.Errorf("lost %+v, position %d %d %s", s.MissingTail(), synced, h, tip)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	checkVerifies(t, disk)
}

func checkVerifies(t *testing.T, disk vfs.FS) {
	t.Helper()
	rep, err := VerifyDir(disk, testDir, testSigners, genesis().Hash(), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range rep.Problems {
		t.Error(p)
	}
}

// An unreadable block above the commit height makes the chain end just below that block, but the promised position does
// not change. The readable blocks above it are kept until they rejoin the chain or a newer leader's chain replaces
// them.
func TestCorruptionAboveTheCommit(t *testing.T) {
	blocks := chain(8)
	fork := child(blocks[5], "fork", 2)
	for name, repair := range map[string][]Batch{
		"repaired": {{Append: blocks[6:7]}, {Append: blocks[7:], Synced: new(uint64(4))}},
		"replaced": {{Append: []*block.Block{fork}, Synced: new(uint64(5))}},
		"cut":      {{Cut: new(block.Height(4)), Synced: new(uint64(5))}},
	} {
		disk := dirAfterKill(t, append(ackedHistory(blocks), Batch{Append: blocks[6:]})...)
		corruptStore(t, disk, func(db *pebble.DB) error {
			return db.Set(heightKey(spaceBlock, 6), []byte("nonsense"), pebble.Sync)
		})
		s := mustOpen(t, disk)
		if h, _ := s.Tip(); h != 5 || s.SyncedTerm() != 4 {
			t.Fatalf("%s: tip %d, synced %d", name, h, s.SyncedTerm())
		}
		l := s.MissingTail()
		if l == nil || l.SyncedTerm != 4 || l.Height != 8 || len(l.BlocksAboveTip) != 2 {
			t.Fatalf("%s: lost %+v", name, l)
		}
		for h := block.Height(6); h <= 8; h++ {
			if _, err := s.Block(h); !errors.Is(err, ErrNotFound) {
				t.Errorf("%s: block %d: %v", name, h, err)
			}
			if _, err := s.BlockByHash(blocks[h].Hash()); !errors.Is(err, ErrNotFound) {
				t.Errorf("%s: block of the hash at %d: %v", name, h, err)
			}
		}
		for i, b := range repair {
			write(t, s, b)
			if (s.MissingTail() == nil) != (i == len(repair)-1) {
				t.Errorf("%s: after step %d lost %+v", name, i, s.MissingTail())
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		checkVerifies(t, disk)
	}
}
