package blockstore

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
)

// scriptHistory records the store's contents after each batch of the script. Index 0 is the empty store.
type scriptHistory struct {
	marks  []chainPosition
	chains [][]block.Hash
}

func newHistory(t *testing.T) *scriptHistory {
	t.Helper()
	h := &scriptHistory{}
	s := mustOpen(t, vfs.NewMem())
	note := func() {
		var m chainPosition
		m.syncedTerm, m.height, m.tip = s.Position()
		h.marks = append(h.marks, m)
		var chain []block.Hash
		for at := block.Height(0); at <= m.height && !m.tip.IsZero(); at++ {
			hash, err := s.HashAt(at)
			if err != nil {
				t.Fatal(err)
			}
			chain = append(chain, hash)
		}
		h.chains = append(h.chains, chain)
	}
	note()
	for _, b := range script() {
		write(t, s, b)
		note()
	}
	return h
}

// checkCorrupt opens a directory that was corrupted after acked batches had been acknowledged. There are two acceptable
// outcomes:
//
//   - Open refuses the directory as corrupt.
//   - Open succeeds, and neither the hard state nor the promised position is older than what was acknowledged. Every
//     block of the chain is readable, is reported as corrupt, or lies above a tip that the store knows to be too low.
//
// checkCorrupt returns a description of the outcome, or an error if acknowledged data was silently lost.
func (h *scriptHistory) checkCorrupt(t *testing.T, disk vfs.FS, acked int) (outcome string, broken error) {
	t.Helper()
	s, err := Open(testOptions(disk))
	if err != nil {
		// The errors from Pebble's Open have no common type to check for.
		return "refused", nil
	}
	defer func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	n := progress(t, s)
	if n < acked {
		return "", fmt.Errorf("hard state of batch %d", n)
	}
	var m chainPosition
	m.syncedTerm, m.height, m.tip = s.Position()
	if m != h.marks[n] {
		return "", fmt.Errorf("hard state of batch %d, position %+v", n, m)
	}
	outcome = "whole"
	tip, tipHash := s.Tip()
	if tipHash.IsZero() {
		return outcome, nil
	}
	l := s.MissingTail()
	if l == nil && (tip != m.height || tipHash != m.tip) {
		return "", fmt.Errorf("position %d %s, tip at %d %s", m.height, m.tip, tip, tipHash)
	}
	if l != nil {
		outcome = "lost"
	}
	for at, want := range h.chains[n] {
		b, err := s.Block(block.Height(at))
		var corruption *CorruptionError
		switch {
		case err == nil && (b.Hash() == want || l != nil):
		case err == nil:
			return "", fmt.Errorf("block %d is %s", at, b.Hash())
		case errors.As(err, &corruption):
			outcome = "named"
		case l != nil && block.Height(at) > tip:
		default:
			return "", fmt.Errorf("block %d: %w", at, err)
		}
	}
	return outcome, nil
}

// corruptRange describes a corrupt byte range in a file.
type corruptRange struct {
	file     string
	at, size int
	cut      bool // the file is truncated at this offset
}

func (r corruptRange) String() string {
	return fmt.Sprintf("%s from %d, %d bytes, cut %t", r.file, r.at, r.size, r.cut)
}

func (r corruptRange) corrupt(t *testing.T, disk *vfs.MemFS) {
	t.Helper()
	b := readFile(t, disk, r.file)
	end := min(r.at+r.size, len(b))
	if r.cut {
		b = b[:r.at]
	} else if r.size%2 == 0 {
		clear(b[r.at:end])
	} else {
		for i := r.at; i < end; i++ {
			b[i] ^= 0x41
		}
	}
	writeFile(t, disk, r.file, b)
}

// randomCorruption chooses a random range to corrupt: a byte, a sector, a range shorter than a journal mirror, the end
// of a file, or an entire file other than the journal.
func randomCorruption(t *testing.T, disk *vfs.MemFS, ring int, rng *rand.Rand) corruptRange {
	t.Helper()
	var names []string
	for _, name := range files(t, disk) {
		if info, err := disk.Stat(disk.PathJoin(testDir, name)); err == nil && info.Size() > 0 && !info.IsDir() {
			names = append(names, name)
		}
	}
	r := corruptRange{file: names[rng.IntN(len(names))]}
	if rng.IntN(2) == 0 {
		r.file = journalName
	}
	size := len(readFile(t, disk, r.file))
	switch rng.IntN(4) {
	case 0:
		r.at, r.size = rng.IntN(size), 1
	case 1:
		r.at, r.size = rng.IntN(size)/512*512, 512+rng.IntN(2)
	case 2:
		r.size = 1 + rng.IntN(ring-1)
		r.at = rng.IntN(max(1, size-r.size))
	default:
		r.at, r.cut = rng.IntN(size), true
	}
	return r
}

// A crash at any point, followed by any single corruption, must never silently lose acknowledged data.
//
// To show that the check can fail, the test also corrupts the latest record in the other mirror. That is equivalent to
// a journal with a single mirror, so the check must then detect data loss.
func TestCorruptionAfterCrash(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	h, step, tries := newHistory(t), effort[int64](1, 9, 27), effort(3, 2, 3)
	outcomes := map[string]int{}
	broken := map[string]int{} // number of detected losses with both mirrors corrupt, by crash kind
	for i, kind := range crashKinds {
		ring := cmp.Or(kind.mirrorBytes, testRing)
		for k := int64(1 + i); ; k += step {
			crashed, acked := crashAt(t, k, kind)
			if crashed == nil {
				break
			}
			if _, err := crashed.Stat(crashed.PathJoin(testDir, journalName)); err != nil || acked == 0 {
				continue
			}
			rng := rand.New(rand.NewPCG(uint64(k), uint64(i)))
			for range tries {
				disk := crashed.CrashClone(vfs.CrashCloneCfg{})
				r := randomCorruption(t, disk, ring, rng)
				r.corrupt(t, disk)
				out, err := h.checkCorrupt(t, disk, acked)
				if err != nil {
					t.Errorf("unsynced=%s, crash before operation %d, %v: %d batches were acknowledged: %v", kind.name,
						k, r, acked, err)
				}
				outcomes[out]++
			}
			for mirror := range 2 {
				disk := crashed.CrashClone(vfs.CrashCloneCfg{})
				corruptRange{file: journalName, at: mirror * ring, size: ring}.corrupt(t, disk)
				if _, err := h.checkCorrupt(t, disk, acked); err != nil {
					t.Errorf("unsynced=%s, crash before operation %d, no mirror %d: %v", kind.name, k, mirror, err)
				}
				// Corrupt both mirrors, which is equivalent to having only one.
				disk = crashed.CrashClone(vfs.CrashCloneCfg{})
				corruptRange{file: journalName, at: mirror * ring, size: ring}.corrupt(t, disk)
				latestPage(t, disk, 1-mirror).corrupt(t, disk)
				if _, err := h.checkCorrupt(t, disk, acked); err != nil {
					broken[kind.name]++
				}
			}
		}
	}
	t.Logf("after one corruption: %v; promises broken by two: %v", outcomes, broken)
	if outcomes["whole"] == 0 || outcomes["refused"] == 0 {
		t.Errorf("after one corruption: %v", outcomes)
	}
	if len(broken) == 0 {
		t.Error("two damages broke no promise: the judge sees nothing")
	}
}

// latestPage returns the first page of the latest record in the given mirror.
func latestPage(t *testing.T, disk vfs.FS, mirror int) corruptRange {
	t.Helper()
	found, err := scanJournal(disk, testDir)
	if err != nil || found.latest == nil {
		t.Fatal(err)
	}
	return corruptRange{
		file: journalName, at: mirror*int(found.latest.mirrorBytes) + int(found.latest.at),
		size: pageBytes,
	}
}

// This test corrupts each sector of each file in turn, after crashes that do and do not lose the unsynced log.
func TestCorruptionOfEachSector(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	h := newHistory(t)
	batches := script()
	mem := vfs.NewCrashableMem()
	s := mustOpen(t, mem)
	for i, b := range batches {
		b.NoSync = false
		write(t, s, b)
		if i == len(batches)/2 {
			s.wal.sync()
		}
	}
	powerless := mem.CrashClone(vfs.CrashCloneCfg{})
	s.wal.sync()
	killed := mem.CrashClone(vfs.CrashCloneCfg{})
	for name, crashed := range map[string]*vfs.MemFS{"power cut": powerless, "killed": killed} {
		if testing.Short() && crashed == killed {
			continue
		}
		outcomes := map[string]int{}
		for _, file := range files(t, crashed) {
			content := readFile(t, crashed, file)
			for at := 0; at < len(content); at += 512 {
				if strings.Trim(string(content[at:min(at+512, len(content))]), "\x00") == "" && at%(8*512) > 0 {
					continue // mostly empty
				}
				if raceEnabled && file != journalName && at/512%5 > 0 {
					continue
				}
				disk := crashed.CrashClone(vfs.CrashCloneCfg{})
				r := corruptRange{file: file, at: at, size: 512}
				r.corrupt(t, disk)
				out, err := h.checkCorrupt(t, disk, len(batches))
				if err != nil {
					t.Errorf("%s, %v: %v", name, r, err)
				}
				outcomes[out]++
			}
		}
		t.Logf("%s: %v", name, outcomes)
		if outcomes["whole"] == 0 || outcomes["refused"] == 0 {
			t.Errorf("%s: %v", name, outcomes)
		}
	}
}

// An unreadable sector must not prevent the data around it from being read.
func TestUnreadableSector(t *testing.T) {
	blocks := chain(5)
	disk := dirAfterKill(t, ackedHistory(blocks)...)
	found, err := scanJournal(disk, testDir)
	if err != nil {
		t.Fatal(err)
	}
	for mirror := range 2 {
		reads, bad := 0, int64(mirror*testRing)+int64(found.latest.at)
		fs := errorfs.Wrap(disk.CrashClone(vfs.CrashCloneCfg{}), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind != errorfs.OpFileReadAt || disk.PathBase(op.Path) != journalName {
				return nil
			}
			if first := reads == 0; !first && op.Offset != bad { // the first read covers the whole chunk
				return nil
			}
			reads++
			return errDisk
		}))
		o := testOptions(fs)
		var told strings.Builder
		o.Logger = zerolog.New(&told)
		s := mustOpenWith(t, o)
		if _, h, tip := s.Position(); h != 5 || tip != blocks[5].Hash() || s.MissingTail() != nil {
			t.Errorf("mirror %d: position %d %s", mirror, h, tip)
		}
		if !strings.Contains(told.String(), errDisk.Error()) {
			t.Errorf("mirror %d: nothing was logged: %s", mirror, told.String())
		}
		if reads != 2 {
			t.Errorf("mirror %d: %d reads failed", mirror, reads)
		}
	}
}
