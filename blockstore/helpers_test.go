package blockstore

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
)

const testDir = "node1/data"

// testRing is the size of a journal mirror in tests. It is small, so that the ring wraps around and is quick to copy.
const testRing = 64 << 10

var testKey = ed25519.NewKeyFromSeed(bytes.Repeat([]byte{3}, ed25519.SeedSize))

// effort selects how thorough a test is. It returns short under -short, which `make test` sets, race under the race
// detector, which is ten times slower, and complete otherwise.
func effort[T any](complete, race, short T) T {
	switch {
	case testing.Short():
		return short
	case raceEnabled:
		return race
	}
	return complete
}

var testSigners = &block.Signers{First: block.KeyOf(testKey)}

func testPub() ed25519.PublicKey { return testKey.Public().(ed25519.PublicKey) }

func testOptions(fs vfs.FS) Options {
	return Options{Dir: testDir, FS: fs, Logger: zerolog.Nop(), CacheBytes: 4 << 20, MirrorBytes: testRing}
}

// mustOpen opens a store, and closes it at the end of the test if it is still open.
func mustOpen(tb testing.TB, fs vfs.FS) *Store {
	tb.Helper()
	return mustOpenWith(tb, testOptions(fs))
}

func mustOpenWith(tb testing.TB, o Options) *Store {
	tb.Helper()
	o.Fatal = func(err error) { tb.Errorf("Fatal was called: %v", err) }
	s, err := Open(o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Close(); err != nil && !errors.Is(err, ErrClosed) {
			tb.Error(err)
		}
	})
	return s
}

// write enqueues batches and waits for the last acknowledgement.
func write(tb testing.TB, s *Store, batches ...Batch) {
	tb.Helper()
	var wg sync.WaitGroup
	for _, b := range batches {
		wg.Add(1)
		s.Enqueue(b, func(err error) {
			defer wg.Done()
			if err != nil {
				tb.Errorf("write: %v", err)
			}
		})
	}
	wg.Wait()
}

// genesis returns the genesis block that all tests use.
func genesis() *block.Block {
	return block.New(block.Header{ChainID: "test", ChainVersion: "1", TimeMs: 1000}, nil)
}

// child returns a child block of parent. label distinguishes the block and its transactions from its siblings.
func child(parent *block.Block, label string, txs int) *block.Block {
	h := parent.Header
	h.Parent = parent.Hash()
	h.Height++
	h.TimeMs++
	h.Proposer = label
	h.Term = 1
	list := make([]*block.Tx, txs)
	for i := range list {
		list[i] = block.SignTx(testKey, fmt.Appendf(nil, "%s/%d/%d", label, h.Height, i))
	}
	return block.New(h, list)
}

// chain returns the genesis block followed by n blocks.
func chain(n int) []*block.Block {
	blocks := []*block.Block{genesis()}
	for i := range n {
		blocks = append(blocks, child(blocks[i], "main", i%3))
	}
	return blocks
}

func encodeBlock(b *block.Block) []byte { return new(recordCodec).encodeBlock(b) }

func signed(blocks ...*block.Block) []Signed {
	var out []Signed
	for _, b := range blocks {
		out = append(out, Signed{Height: b.Header.Height, Hash: b.Hash(), Signature: block.Sign(testKey, b.Hash())})
	}
	return out
}

func commitTo(b *block.Block, cterm uint64, from block.Height) *Commit {
	return &Commit{Height: b.Header.Height, Hash: b.Hash(), CTerm: cterm, From: from}
}

// fingerprint describes the chain and the hard state in a store.
func fingerprint(tb testing.TB, s *Store) string {
	tb.Helper()
	var out bytes.Buffer
	synced, height, tip := s.Position()
	signHeight, signHash := s.SignerRecord()
	cp, hasCP := s.Checkpoint()
	fmt.Fprintf(&out, "election %q synced %d tip %d %s commit %+v signer %d %s checkpoint %v %v\n",
		s.Election(), synced, height, tip, s.Committed(), signHeight, signHash, cp, hasCP)
	if tip.IsZero() {
		return out.String()
	}
	for h := block.Height(0); h <= height; h++ {
		b, err := s.Block(h)
		if err != nil {
			tb.Fatal(err)
		}
		hash, err := s.HashAt(h)
		if err != nil || hash != b.Hash() {
			tb.Fatalf("HashAt(%d) = %s, %v; the block is %s", h, hash, err, b.Hash())
		}
		byHash, err := s.BlockByHash(hash)
		if err != nil || byHash.Header.Height != h {
			tb.Fatalf("BlockByHash of height %d: %v", h, err)
		}
		cterm, err := s.CTermAt(h)
		if err != nil {
			tb.Fatal(err)
		}
		_, sigErr := s.Signature(h)
		_, finalErr := s.Final(h)
		if (finalErr == nil) != (sigErr == nil && h <= s.Committed().Height) {
			tb.Fatalf("Final(%d): %v, signature: %v", h, finalErr, sigErr)
		}
		fmt.Fprintf(&out, "%d %s cterm %d signed %t txs", h, hash, cterm, sigErr == nil)
		for i, tx := range b.Txs {
			at, index, ok, err := s.Lookup(tx.Hash())
			if err != nil || ok != (h <= s.Committed().Height) || (ok && (at != h || int(index) != i)) {
				tb.Fatalf("Lookup of %d/%d = %d/%d %t %v", h, i, at, index, ok, err)
			}
			fmt.Fprintf(&out, " %t", ok)
		}
		fmt.Fprintln(&out)
	}
	return out.String()
}

// script returns a sequence of batches of every kind: genesis, appends, truncations at a fork, commits, signatures, a
// checkpoint and NoSync batches. The i-th batch sets the election state to i, so a test can tell how many batches a
// store contains.
func script() []Batch {
	main := chain(12)
	fork := []*block.Block{child(main[6], "fork", 40)} // too large for a small journal
	for i := range 4 {
		fork = append(fork, child(fork[i], "fork", 1))
	}
	node := keyValue{seqKey(spaceNode, 1), []byte("not looked at by the store")}
	checkpoint := &Checkpoint{Seq: 1, Height: 3, Hash: main[3].Hash(), Root: block.Hash{9}, NextNode: 1}
	batches := []Batch{
		{Append: main[:1]},
		{Synced: new(uint64(1))},
		{Append: main[1:2]},
		{Append: main[2:4], NoSync: true},
		{Commit: commitTo(main[2], 1, 1)},
		{Signed: signed(main[1], main[2]), NoSync: true},
		{Append: main[4:8]},
		{Commit: commitTo(main[4], 1, 3), Signed: signed(main[3])},
		{background: &backgroundWrite{set: []keyValue{node}}, NoSync: true},
		{background: &backgroundWrite{set: []keyValue{node}, checkpoint: checkpoint}},
		{Append: main[8:13], NoSync: true},
		{Election: []byte("term 1, vote b")},
		{Cut: new(block.Height(6)), Append: fork[:3], Synced: new(uint64(2))},
		{Commit: commitTo(fork[1], 2, 8), NoSync: true},
		{Signed: signed(main[4], main[5], main[6], fork[0], fork[1])},
		{Cut: new(block.Height(8))},
		{Append: fork[2:], NoSync: true},
		{},
		{Commit: commitTo(fork[4], 2, 9), Signed: signed(fork[4], fork[2], fork[3])},
	}
	for i := range batches {
		batches[i].Election = fmt.Appendf(nil, "%d", i+1)
	}
	return batches
}

// fingerprints returns the store's fingerprint after each batch of the script. Index 0 is the empty store.
func fingerprints(tb testing.TB) []string {
	tb.Helper()
	s := mustOpen(tb, vfs.NewMem())
	out := []string{fingerprint(tb, s)}
	for _, b := range script() {
		write(tb, s, b)
		out = append(out, fingerprint(tb, s))
	}
	return out
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
