package blockstore

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

func isStateProblem(err error) bool {
	var corruption *CorruptionError
	return errors.As(err, &corruption) && corruption.Op == "verify state"
}

// largeValue pads text, so that its entry is stored as a node of its own instead of inline.
func largeValue(text string) []byte { return fmt.Appendf(nil, "%200s", text) }

// goodDir writes a chain of 10 blocks with a real state. The first 8 blocks are committed, and the first 7 are signed.
func goodDir(t *testing.T) (*vfs.MemFS, []*block.Block) {
	t.Helper()
	fs := vfs.NewMem()
	s := mustOpen(t, fs)
	m, err := merkle.Empty(s).Update([]merkle.Change{
		{Key: []byte("a"), Value: largeValue("1")},
		{Key: []byte("b"), Value: largeValue("2")},
	})
	if err != nil {
		t.Fatal(err)
	}
	g := genesis().Header
	g.StateRoot = m.Root()
	blocks := []*block.Block{block.New(g, nil)}
	for i := range 10 {
		blocks = append(blocks, child(blocks[i], "main", 1))
	}
	write(t, s, Batch{
		Append: blocks, Commit: commitTo(blocks[8], 1, 1), Signed: signed(blocks[1:8]...),
	})
	if _, err := s.SaveState(t.Context(), m.Freeze(), 8, blocks[8].Hash()); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return fs, blocks
}

func TestVerifyGood(t *testing.T) {
	fs, blocks := goodDir(t)
	before := fs.String()
	rep, err := VerifyDir(fs, testDir, testSigners, blocks[0].Hash(), nil)
	if err != nil || !rep.OK() {
		t.Fatalf("%v %v", err, rep.Problems)
	}
	if rep.Tip != 10 || rep.TipHash != blocks[10].Hash() || rep.Committed != 8 || rep.Signed != 7 ||
		rep.Unsigned != 1 ||
		rep.Transactions != 8 || rep.StateEntries != 2 || rep.Checkpoint == nil {
		t.Errorf("%+v", rep)
	}
	if after := fs.String(); after != before {
		t.Errorf("the directory changed from\n%s to\n%s", before, after)
	}
	if _, err := VerifyDir(fs, "elsewhere", nil, block.Hash{}, nil); err == nil {
		t.Error("a directory that is not there was verified")
	}
}

// corruptStore modifies the database of a closed directory.
func corruptStore(t *testing.T, fs vfs.FS, edit func(db *pebble.DB) error) {
	t.Helper()
	cache := pebble.NewCache(1 << 20)
	defer cache.Unref()
	db, err := pebble.Open(testDir, pebbleOptions(fs, cache, zerolog.Nop(), func(err error) { t.Error(err) }))
	if err != nil {
		t.Fatal(err)
	}
	if err := edit(db); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

// flip, drop, put and replaceBlock return edits for [corruptStore].
func flip(key []byte) func(db *pebble.DB) error {
	return func(db *pebble.DB) error {
		v, err := get(db, "flip", key)
		if err != nil {
			return err
		}
		v[len(v)-1] ^= 1
		return db.Set(key, v, pebble.Sync)
	}
}

func drop(key []byte) func(db *pebble.DB) error {
	return func(db *pebble.DB) error { return db.Delete(key, pebble.Sync) }
}

func put(key, value []byte) func(db *pebble.DB) error {
	return func(db *pebble.DB) error { return db.Set(key, value, pebble.Sync) }
}

// replaceBlock stores b with a valid signature and consistent index entries.
func replaceBlock(b *block.Block) func(db *pebble.DB) error {
	return func(db *pebble.DB) (err error) {
		var w backgroundWrite
		w.setFinal(&block.Final{Block: b, Signature: block.Sign(testKey, b.Hash())})
		for _, record := range w.set {
			err = errors.Join(err, db.Set(record.key, record.value, pebble.Sync))
		}
		return err
	}
}

// altered returns a copy of b with a modified header.
func altered(b *block.Block, change func(*block.Header)) *block.Block {
	h := b.Header
	change(&h)
	return block.New(h, b.Txs)
}

// sibling returns a block that differs from b only in its proposer.
func sibling(b *block.Block) *block.Block {
	return altered(b, func(h *block.Header) { h.Proposer = "sibling" })
}

// The possible outcomes of calling Open on a corrupt directory.
const (
	opens   = "opens"
	loses   = "opens and reports missing blocks"
	refuses = "refuses"
)

// VerifyDir must report every kind of corruption. Open detects corruption at the end of the chain: it reports missing
// blocks that can be fetched from other nodes, and refuses a directory whose records contradict each other.
func TestCorruption(t *testing.T) {
	_, blocks := goodDir(t)
	stranger := child(blocks[8], "stranger", 1)
	root := blocks[0].Header.StateRoot
	checkpoint := func(key []byte, h block.Height, hash, root block.Hash) func(db *pebble.DB) error {
		return put(key, Checkpoint{Height: h, Hash: hash, Root: root}.encode())
	}
	latest, older := []byte(metaCheckpoint), seqKey(spaceCheckpoint, 0)
	for name, c := range map[string]struct {
		edit func(db *pebble.DB) error
		then string
		want string
	}{
		"old block":             {flip(heightKey(spaceBlock, 3)), opens, "height 3"},
		"old block lost":        {drop(heightKey(spaceBlock, 3)), opens, "height 3"},
		"old hash lost":         {drop(heightKey(spaceHash, 3)), opens, "height 3"},
		"old height lost":       {drop(hashKey(spaceHeight, blocks[3].Hash())), opens, "height 3"},
		"block above commit":    {flip(heightKey(spaceBlock, 9)), loses, "height 9"},
		"block above commit 2":  {drop(heightKey(spaceBlock, 9)), loses, "height 9"},
		"replaced above commit": {put(heightKey(spaceBlock, 9), encodeBlock(stranger)), loses, "height 9"},
		"tip lost":              {drop(heightKey(spaceHash, 10)), loses, "height 10"},
		"above the tip":         {put(heightKey(spaceHash, 11), make([]byte, 32)), refuses, "stored above the tip"},
		"genesis lost":          {drop(heightKey(spaceHash, 0)), opens, "height 0"},
		"commit above tip":      {put([]byte(metaCommit), Commit{Height: 11}.encode()), refuses, "commit height 11"},
		"commit of other hash":  {put([]byte(metaCommit), Commit{Height: 8}.encode()), refuses, "has hash 0000"},
		"other tip in the journal": {
			put([]byte(metaPosition),
				groupRecord{seq: 2, from: 2, position: chainPosition{height: 10, tip: block.Hash{1}}}.encode()),
			refuses,
			"the journal is at block 10",
		},
		"signature": {
			flip(heightKey(spaceSignature, 5)), opens,
			"does not verify with this processor key",
		},
		"signature above": {put(heightKey(spaceSignature, 9), make([]byte, 64)), opens, "above the commit"},
		"tx index":        {flip(hashKey(spaceTx, blocks[5].Txs[0].Hash())), opens, "at height 5, position 1"},
		"tx index lost":   {drop(hashKey(spaceTx, blocks[5].Txs[0].Hash())), opens, "height 5"},
		"tx index stray": {
			put(hashKey(spaceTx, [32]byte{1}), txRef{}.encode()), opens,
			"9 transactions are stored",
		},
		"state node":          {flip(seqKey(spaceNode, 1)), opens, "corrupt"},
		"state node lost":     {drop(seqKey(spaceNode, 1)), opens, "not found in the store"},
		"state node stray":    {put(seqKey(spaceNode, 0), []byte("x")), opens, "4 state nodes are stored"},
		"checkpoint unlisted": {drop(seqKey(spaceCheckpoint, 1)), opens, "the list of 0 checkpoints"},
		"stale nodes":         {put(retiredKey(1, 0), []byte{0}), opens, "retired nodes"},
		"signer record":       {put([]byte(metaSigner), ref{height: 7}.encode()), opens, "signer record"},

		"height index":          {flip(hashKey(spaceHeight, blocks[3].Hash())), opens, "the height index maps"},
		"signature lost":        {drop(heightKey(spaceSignature, 3)), opens, "signature is missing"},
		"fork":                  {replaceBlock(sibling(blocks[3])), opens, "parent hash is"},
		"fork above commit":     {replaceBlock(sibling(blocks[9])), refuses, "parent hash is"},
		"fork at the tip":       {replaceBlock(sibling(blocks[10])), refuses, "the position record has hash"},
		"checkpoint list":       {flip(seqKey(spaceCheckpoint, 1)), opens, "does not end with the latest"},
		"checkpoint hash":       {checkpoint(latest, 8, block.Hash{1}, root), opens, "verify checkpoint"},
		"checkpoint root":       {checkpoint(latest, 8, blocks[8].Hash(), block.Hash{1}), opens, "has state root"},
		"older checkpoint hash": {checkpoint(older, 2, block.Hash{1}, root), opens, "verify state (height 2)"},
		"older checkpoint root": {checkpoint(older, 2, blocks[2].Hash(), block.Hash{1}), opens, "verify state (height 2)"},
		"other chain": {
			replaceBlock(altered(blocks[3], func(h *block.Header) { h.ChainID = "other" })), opens, "chain id is",
		},
		"early certificate": {
			replaceBlock(altered(blocks[3], func(h *block.Header) { h.Term++ })), opens, "commit term 1 is invalid",
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs, _ := goodDir(t)
			corruptStore(t, fs, c.edit)
			rep, err := VerifyDir(fs, testDir, testSigners, blocks[0].Hash(), nil)
			if err != nil {
				t.Fatal(err)
			}
			found := false
			for _, p := range rep.Problems {
				if _, ok := errors.AsType[*CorruptionError](p); !ok {
					t.Errorf("problem without a name: %v", p)
				}
				found = found || strings.Contains(p.Error(), c.want)
			}
			if !found {
				t.Errorf("report %v, want %q", rep.Problems, c.want)
			}
			s, err := Open(testOptions(fs))
			if c.then == refuses {
				if _, ok := errors.AsType[*CorruptionError](err); !ok {
					t.Fatalf("Open: %v, want a CorruptionError", err)
				}
				// The failed Open must have released the directory lock.
				if _, err := VerifyDir(fs, testDir, nil, block.Hash{}, nil); err != nil {
					t.Fatal(err)
				}
				return
			}
			if err != nil {
				t.Fatalf("Open: %v", err)
			}
			if _, h, tip := s.Position(); h != 10 || tip != blocks[10].Hash() {
				t.Errorf("position %d %s", h, tip)
			}
			if lost := s.MissingTail(); (lost != nil) != (c.then == loses) {
				t.Errorf("lost: %+v", lost)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// Open must refuse a directory with a corrupt hard-state record, instead of falling back to a zero value.
func TestCorruptMeta(t *testing.T) {
	for _, key := range []string{
		metaFormat, metaDir, metaPosition, metaCommit, metaSigner, metaCheckpoint,
		metaBase,
	} {
		fs, _ := goodDir(t)
		corruptStore(t, fs, func(db *pebble.DB) error { return db.Set([]byte(key), []byte("short"), pebble.Sync) })
		var corruption *CorruptionError
		if _, err := Open(testOptions(fs)); !errors.As(err, &corruption) {
			t.Errorf("%s: %v", key, err)
		}
		rep, err := VerifyDir(fs, testDir, nil, block.Hash{}, nil)
		if !errors.As(errors.Join(append(rep.Problems, err)...), &corruption) {
			t.Errorf("%s: VerifyDir: %v", key, err)
		}
	}
	fs, _ := goodDir(t)
	corruptStore(t, fs, func(db *pebble.DB) error { return db.Delete([]byte(metaFormat), pebble.Sync) })
	var corruption *CorruptionError
	if _, err := Open(testOptions(fs)); !errors.As(err, &corruption) {
		t.Errorf("format lost: %v", err)
	}
	corruptStore(t, fs, func(db *pebble.DB) error {
		return db.Set([]byte(metaFormat), encodeUint64(formatVersion+1), pebble.Sync)
	})
	if _, err := Open(testOptions(fs)); err == nil || errors.As(err, &corruption) {
		t.Errorf("format of the future: %v", err)
	}
}

// Reading a corrupt block must return an error that names its height. It must never return a different block or
// ErrNotFound.
func TestReadCorruption(t *testing.T) {
	fs, _ := goodDir(t)
	corruptStore(t, fs, func(db *pebble.DB) error {
		if err := db.Set(heightKey(spaceBlock, 2), []byte("nonsense"), pebble.Sync); err != nil {
			return err
		}
		return db.Delete(heightKey(spaceBlock, 4), pebble.Sync)
	})
	s := mustOpen(t, fs)
	for _, h := range []block.Height{2, 4} {
		_, blockErr := s.Block(h)
		_, finalErr := s.Final(h)
		for _, err := range []error{blockErr, finalErr} {
			var corruption *CorruptionError
			if !errors.As(err, &corruption) || corruption.Height != h {
				t.Errorf("height %d: %v", h, err)
			}
		}
	}
}

func TestVerifyAnotherChain(t *testing.T) {
	fs, _ := goodDir(t)
	rep, err := VerifyDir(fs, testDir, &block.Signers{}, block.Hash{1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(rep.Problems) != 8 { // the genesis hash and seven signatures
		t.Errorf("%d problems: %v", len(rep.Problems), rep.Problems)
	}
}

// VerifyDir must read the state of every checkpoint, not only the latest.
func TestVerifyOlderStates(t *testing.T) {
	fs := vfs.NewMem()
	s := mustOpen(t, fs)
	blocks := []*block.Block{genesis()}
	write(t, s, Batch{Append: blocks})
	m := merkle.Empty(s)
	for i := range 3 {
		var err error
		if m, err = m.Update([]merkle.Change{
			{Key: []byte{byte(i)}, Value: largeValue("1")},
			{Key: []byte("same"), Value: []byte{byte(i)}},
		}); err != nil {
			t.Fatal(err)
		}
		m = m.Freeze()
		h := child(blocks[i], "main", 1).Header
		h.StateRoot = m.Root()
		b := block.New(h, child(blocks[i], "main", 1).Txs)
		blocks = append(blocks, b)
		write(t, s, Batch{Append: []*block.Block{b}, Commit: commitTo(b, 1, 1), Signed: signed(b)})
		if _, err := s.SaveState(t.Context(), m, b.Header.Height, b.Hash()); err != nil {
			t.Fatal(err)
		}
	}
	all, err := s.Checkpoints()
	if err != nil || len(all) != 3 {
		t.Fatal(all, err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	checkVerifies(t, fs)
	corruptStore(t, fs, func(db *pebble.DB) error {
		return db.Set(seqKey(spaceNode, uint64(all[0].RootNode)), []byte("nonsense"), pebble.Sync)
	})
	rep, err := VerifyDir(fs, testDir, testSigners, blocks[0].Hash(), nil)
	if err != nil || len(rep.Problems) != 1 ||
		!strings.Contains(rep.Problems[0].Error(), "verify older state (height 1)") {
		t.Errorf("%v %v", err, rep.Problems)
	}
}

// A certificate that is older than its block is invalid.
func TestVerifyCertificates(t *testing.T) {
	fs, blocks := goodDir(t)
	corruptStore(t, fs, func(db *pebble.DB) error {
		return errors.Join(db.Set(heightKey(spaceCTerm, 0), encodeUint64(7), pebble.Sync),
			db.Set(heightKey(spaceCTerm, 3), encodeUint64(0), pebble.Sync),
			db.Set(heightKey(spaceCTerm, 4), []byte("x"), pebble.Sync))
	})
	rep, err := VerifyDir(fs, testDir, testSigners, blocks[0].Hash(), nil)
	if err != nil || len(rep.Problems) != 2 {
		t.Errorf("%v %v", err, rep.Problems)
	}
}

// VerifyDir must also report corruption that Pebble detects, anywhere in the directory.
func TestVerifyCorruptTables(t *testing.T) {
	fs, blocks := goodDir(t)
	s := mustOpen(t, fs) // moves all data into tables
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	tables := 0
	for _, name := range files(t, fs) {
		if !strings.HasSuffix(name, ".sst") {
			continue
		}
		tables++
		for at := 10; at < len(readFile(t, fs, name)); at += effort(97, 97, 397) {
			flipByte(t, fs, name, at)
			rep, err := VerifyDir(fs, testDir, testSigners, blocks[0].Hash(), nil)
			if err == nil && rep.OK() && at < len(readFile(t, fs, name))/2 {
				t.Errorf("byte %d of %s: nothing found", at, name)
			}
			flipByte(t, fs, name, at)
		}
	}
	if tables == 0 {
		t.Error("no tables")
	}
	if rep, err := VerifyDir(fs, testDir, testSigners, blocks[0].Hash(), nil); err != nil || !rep.OK() {
		t.Errorf("undamaged again: %v %v", err, rep.Problems)
	}
}
