package blockstore

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
)

// The journal contains payloads that clients control. A payload crafted to look like a journal record must not be
// mistaken for a record from another directory, or for the latest record.
func TestPayloadLooksLikeRecord(t *testing.T) {
	crashed := func(payload []byte) (*vfs.MemFS, *block.Block) {
		mem := vfs.NewCrashableMem()
		s := mustOpen(t, mem)
		h := genesis().Header
		h.Parent, h.Height = genesis().Hash(), 1
		b := block.New(h, []*block.Tx{block.SignTx(testKey, payload)})
		write(t, s, Batch{Append: []*block.Block{genesis()}})
		write(t, s, Batch{Append: []*block.Block{b}, Synced: new(uint64(1))})
		return mem.CrashClone(vfs.CrashCloneCfg{}), b // keeps only what the store has synced
	}
	// An attacker can compute the file offset at which a payload starts. The test finds it by writing a probe payload.
	payload := incompressible(3*pageBytes, 0)
	disk, _ := crashed(payload)
	begin := bytes.Index(readFile(t, disk, journalName), payload)
	if begin < 0 {
		t.Fatal("no copy of a payload")
	}
	forged := 0
	for at := (begin/pageBytes + 1) * pageBytes; at+pageBytes <= begin+len(payload); at += pageBytes {
		r := journalRecord{
			directory: dirID{1, 2, 3}, mirrorBytes: testRing, at: uint32(at), number: 1 << 62,
			sessionStart: 1,
		}
		copy(payload[at-begin:], r.encode(nil)[:recordHeaderBytes+checksumBytes]) // without the compressible padding
		forged++
	}
	if forged == 0 {
		t.Fatal("no page begins in the payload")
	}
	disk, b := crashed(payload)
	if !bytes.Contains(encodeBlock(b), payload) {
		t.Fatal("the forged payload was compressed")
	}
	for start := range 2 {
		s, err := Open(testOptions(disk))
		if err != nil {
			t.Fatalf("start %d: %v", start, err)
		}
		if h, tip := s.Tip(); h != 1 || tip != b.Hash() || s.MissingTail() != nil {
			t.Errorf("start %d: tip %d %s, %+v", start, h, tip, s.MissingTail())
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
