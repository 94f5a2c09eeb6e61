package blockstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/klauspost/compress/s2"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// incompressible returns n random bytes, which the store writes without compressing them.
func incompressible(n, seed int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(data)
	return data
}

// compressedRecord returns a record that declares the given size, whatever compact expands to.
func compressedRecord(size uint32, compact []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{tagCompressed, 0, 0}, size), s2.Encode(nil, compact)...)
}

func checkRoundTrip(t *testing.T, data []byte, headBytes int) (rec []byte) {
	t.Helper()
	rec = new(recordCodec).encode(nil, data, headBytes, len(data))
	if got, err := new(recordCodec).decode(rec, len(data)); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("%q came back as %q, %v", data, got, err)
	}
	if head, _, _ := splitRecord(rec); !bytes.HasPrefix(head, data[:headBytes]) || len(rec) > 1+len(data) {
		t.Fatalf("the record of %q with a head of %d bytes is %q", data, headBytes, rec)
	}
	return rec
}

// Runs of hex digits of any length and case, at any position, must come back unchanged.
func TestRecordRoundTrip(t *testing.T) {
	rng, compressed := rand.New(rand.NewPCG(1, 2)), 0
	for range 2000 {
		var data []byte
		for range rng.IntN(30) {
			alphabet := []string{"0123456789abcdef", "0123456789abcdef", "09afAF", "/:`g\x00\xe1"}[rng.IntN(4)]
			for range []int{1, hexRunDigits - 1, hexRunDigits, hexRunDigits + 1, 300}[rng.IntN(5)] {
				data = append(data, alphabet[rng.IntN(len(alphabet))])
			}
		}
		if checkRoundTrip(t, data, rng.IntN(min(len(data), block.MaxHeaderBytes)+1))[0] == tagCompressed {
			compressed++
		}
	}
	if compressed < 500 {
		t.Errorf("only %d records were compressed", compressed)
	}
}

func TestWhichRecordsAreCompressed(t *testing.T) {
	const limit = 4 * minCompressBytes
	for name, c := range map[string]struct {
		data []byte
		want byte
	}{
		"small":          {make([]byte, minCompressBytes-1), tagPlain},
		"large":          {make([]byte, minCompressBytes), tagCompressed},
		"incompressible": {incompressible(limit, 0), tagPlain},
		"at the limit":   {make([]byte, limit), tagCompressed},
		"over the limit": {make([]byte, limit+1), tagPlain}, // a reader would refuse to expand it
	} {
		rec := new(recordCodec).encode(nil, c.data, 0, limit)
		got, err := new(recordCodec).decode(rec, limit)
		if rec[0] != c.want || err != nil || !bytes.Equal(got, c.data) {
			t.Errorf("%s: got tag %d, %d bytes and error %v; want tag %d", name, rec[0], len(got), err, c.want)
		}
	}
}

func TestIdleCodecKeepsOnlySmallBuffers(t *testing.T) {
	for size, wantKept := range map[int]bool{maxPooledBytes / 4: true, maxPooledBytes: false} {
		c := new(recordCodec)
		c.encodeWriteSet(make([]byte, size))
		c.trim()
		if kept := cap(c.compact) > 0; kept != wantKept {
			t.Errorf("after a record of %d bytes: kept the buffers is %t, want %t", size, kept, wantKept)
		}
	}
}

// A malformed record is rejected, and never makes the decoder allocate more than its limit.
func TestMalformedRecords(t *testing.T) {
	const limit = 1000
	run := make([]byte, hexRunBytes)
	literal := func(n int) []byte { return appendLiteral(nil, make([]byte, n)) }
	for name, rec := range map[string][]byte{
		"empty":               {},
		"unknown tag":         {2, 0, 0, 0, 0, 0, 0, 1, 0, 0},
		"truncated head":      {tagCompressed, 0, 9, 0, 0, 0, 0, 0},
		"over the limit":      compressedRecord(limit+1, literal(limit+1)),
		"far over the limit":  compressedRecord(100*limit, literal(100*limit)),
		"larger than it says": compressedRecord(limit, literal(100*limit)),
		"too long":            compressedRecord(9, literal(10)),
		"too short":           compressedRecord(11, literal(10)),
		"truncated literal":   compressedRecord(10, literal(10)[:9]),
		"truncated run":       compressedRecord(hexRunDigits, slices.Concat(literal(0), run[1:])),
		"no final literal":    compressedRecord(hexRunDigits, slices.Concat(literal(0), run)),
		"run past the end":    compressedRecord(hexRunDigits-1, slices.Concat(literal(0), run, literal(0))),
		"trailing bytes":      append(compressedRecord(10, literal(10)), 0, 0),
	} {
		var c recordCodec
		if data, err := c.decode(rec, limit); !errors.Is(err, errMalformedRecord) {
			t.Errorf("%s: got %d bytes and error %v, want errMalformedRecord", name, len(data), err)
		}
		if size := max(cap(c.compact), cap(c.data)); size > 2*limit {
			t.Errorf("%s: allocated %d bytes, but the limit is %d", name, size, limit)
		}
	}
}

// FuzzCompressedRecord uses its input both as a record from a corrupt disk, and as data that a client has chosen.
func FuzzCompressedRecord(f *testing.F) {
	const limit = 1 << 16
	b, events := transferBlock(genesis(), 2, 4)
	f.Add(encodeBlock(b)[block.HashBytes:])
	f.Add(new(recordCodec).encodeEvents(events))
	f.Add(compressedRecord(1+hexRunDigits, appendCompact(nil, []byte("x"+strings.Repeat("a", hexRunDigits)))))
	f.Add([]byte(events.List[0].Fields))
	f.Fuzz(func(t *testing.T, input []byte) {
		if data, err := new(recordCodec).decode(input, limit); err == nil && len(data) > max(limit, len(input)) {
			t.Errorf("the record expands to %d bytes", len(data))
		}
		out := make([]byte, len(input))
		expandCompact(out, input) // mutations rarely get through S2, so also try the input directly
		if !expandCompact(out, appendCompact(nil, input)) || !bytes.Equal(out, input) {
			t.Errorf("%q came back as %q", input, out)
		}
		checkRoundTrip(t, append(make([]byte, minCompressBytes), input...), len(input)%block.MaxHeaderBytes)
	})
}

// largeChain returns genesis and n final blocks that are large enough to be compressed, as are their events.
func largeChain(n int) []block.Final {
	finals := []block.Final{{Block: genesis()}}
	for i := range n {
		b, events := transferBlock(finals[i].Block, 2, 8)
		header := b.Header
		header.StateRoot = merkle.EmptyRoot()
		b = block.New(header, b.Txs)
		finals = append(finals, block.Final{Block: b, Events: events, Signature: block.Sign(testKey, b.Hash())})
	}
	return finals
}

// The journal receives the compressed records, and they are all that a store or a Reader needs after a power cut.
func TestRecordsAreCompressedBeforeTheJournal(t *testing.T) {
	mem := vfs.NewCrashableMem()
	s := mustOpen(t, mem)
	b, events := transferBlock(genesis(), 1, 64)
	result := block.Result{Height: 1, Events: events, WriteSet: bytes.Repeat([]byte("balance"), 1000)}
	write(t, s, Batch{Append: []*block.Block{genesis(), b}, Results: []block.Result{result}})
	disk := mem.CrashClone(vfs.CrashCloneCfg{})

	journal := readFile(t, disk, journalName)
	if !bytes.Contains(journal, b.Header.Encode()) {
		t.Error("the journal does not contain the uncompressed header")
	}
	// S2 alone cannot halve random hex digits, so this also requires their conversion.
	if size, want := int(s.Stats().Bytes), (b.Size()+events.Size())/3; size > want {
		t.Errorf("wrote %d bytes, want at most %d", size, want)
	}
	check := func(name string, from interface {
		Block(block.Height) (*block.Block, error)
		Result(block.Height) (block.Result, error)
	},
	) {
		t.Helper()
		got, err := from.Block(1)
		must(t, err)
		gotResult, err := from.Result(1)
		must(t, err)
		if !bytes.Equal(got.Encode(), b.Encode()) || !reflect.DeepEqual(gotResult, result) {
			t.Errorf("the %s returns a different block or result", name)
		}
	}
	r, err := OpenReader(disk, testDir)
	must(t, err)
	check("reader", r)
	must(t, r.Close())
	check("store", mustOpen(t, disk))
}

// Changing or truncating a compressed record at any byte must never make the store return different data. Pebble's
// checksums normally catch such corruption first, so the test writes it through Pebble.
func TestCorruptCompressedRecordIsRepaired(t *testing.T) {
	const h = 2
	finals, s := largeChain(3), mustOpen(t, vfs.NewMem())
	writeFinals(t, s, finals)
	s.recent.clear()
	want, hash := finals[h], finals[h].Block.Hash()
	for space, tagAt := range map[byte]int{spaceBlock: block.HashBytes, spaceEvents: 0} {
		key := heightKey(space, h)
		good, err := get(s.db, "test", key)
		if err != nil || good[tagAt] != tagCompressed {
			t.Fatalf("record %c is not compressed: %v", space, err)
		}
		for at := range good {
			flipped := bytes.Clone(good)
			flipped[at] ^= 1 << (at % 8)
			for _, bad := range [][]byte{flipped, good[:at]} {
				must(t, s.db.Set(key, bad, pebble.NoSync))
				got, err := s.Final(h)
				if err == nil && bytes.Equal(got.Block.Encode(), want.Block.Encode()) &&
					reflect.DeepEqual(got.Events, want.Events) {
					continue // S2 now copies the same bytes from elsewhere
				}
				_, checkErr := s.CheckBlock(h, hash, nil)
				_, _, ok := s.ScanBlocks(h, h, hash)
				if c, _ := errors.AsType[*CorruptionError](err); c == nil || c.Height != h || !IsCorruption(checkErr) || ok {
					t.Fatalf("record %c, byte %d: Final: %v; CheckBlock: %v; ScanBlocks: %t", space, at, err, checkErr, ok)
				}
			}
		}
		must(t, s.RepairBlock(want, hash))
		if repaired, err := get(s.db, "test", key); err != nil || !bytes.Equal(repaired, good) {
			t.Errorf("the repair did not restore the compressed record %c: %v", space, err)
		}
	}
}

// Reading a block's events needs its header, but must not decompress its transactions.
func TestHeaderIsReadWithoutDecompression(t *testing.T) {
	finals, s := largeChain(1), mustOpen(t, vfs.NewMem())
	writeFinals(t, s, finals)
	rec := encodeBlock(finals[1].Block)
	must(t, s.db.Set(heightKey(spaceBlock, 1), rec[:len(rec)-10], pebble.NoSync))
	if got, err := s.Events(1); err != nil || !reflect.DeepEqual(got, finals[1].Events) {
		t.Errorf("got different events, or error %v", err)
	}
}

// The scrubber limits its CPU time by the size that ScanBlocks reports, however well the blocks compress.
func TestScanBlocksCountsUncompressedBytes(t *testing.T) {
	finals, s := largeChain(1), mustOpen(t, vfs.NewMem())
	writeFinals(t, s, finals)
	if _, size, ok := s.ScanBlocks(1, 1, finals[1].Block.Hash()); !ok || size < finals[1].Size() {
		t.Errorf("got %d bytes and ok=%t, want at least %d bytes", size, ok, finals[1].Size())
	}
}
