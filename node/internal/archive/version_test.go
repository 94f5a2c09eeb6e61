package archive

import (
	"bytes"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// shop returns one version of an application that works like the ledger.
func shop(version string) chain.App {
	app := chain.Ledger()
	app.Name, app.Version = "shop", version
	return app
}

// switched returns the store of a node whose chain switched from version a to version b at block 3. The state after the
// switch is stored.
func switched(t *testing.T, g *chain.Genesis) *blockstore.Store {
	t.Helper()
	s := storetest.Open(t, vfs.NewMem())
	ex, err := statemachine.New(g, shop("b"), shop("a"))
	if err != nil {
		t.Fatal(err)
	}
	b, st, err := ex.Genesis(s)
	if err != nil {
		t.Fatal(err)
	}
	storetest.Write(t, s, blockstore.Batch{Append: []*block.Block{b}})
	for _, m := range []string{
		statemachine.ProposeUpgrade, statemachine.InitiateUpgrade, statemachine.ActivateUpgrade,
	} {
		tx, err := ex.SignUpgrade(st, processor, statemachine.UpgradeMessage{Type: m, Version: "b"})
		if err != nil {
			t.Fatal(err)
		}
		var results []statemachine.TxResult
		b, st, results, err = ex.Build(st, statemachine.BuildSpec{
			Proposer: "node1", Term: 1, MaxBytes: 1 << 20, MaxTxs: 10,
		},
			[]*statemachine.Tx{tx})
		if err != nil || b == nil {
			t.Fatal(results, err)
		}
		h, hash := b.Header.Height, b.Hash()
		storetest.Write(t, s, blockstore.Batch{
			Append: []*block.Block{b}, Commit: &blockstore.Commit{Height: h, Hash: hash, CTerm: 1, From: h},
			Signed: []blockstore.Signed{{Height: h, Hash: hash, Signature: block.Sign(processor, hash)}},
		})
	}
	if _, err := s.SaveState(t.Context(), st.Map().Freeze(), st.Height(), st.BlockHash()); err != nil {
		t.Fatal(err)
	}
	return s
}

// A binary that contains only the chain's second version can import the chain starting at a state snapshot. It takes
// block 0 from the genesis file.
func TestImportWithoutTheFirstVersion(t *testing.T) {
	g := genesis()
	g.ChainVersion = "a"
	src := switched(t, g)
	zero, err := src.HashAt(0)
	if err != nil {
		t.Fatal(err)
	}
	whole, latest := export(t, src, Range{}), export(t, src, Range{State: true})
	if err := statemachine.RecordBlockZero(g, shop("a")); err != nil {
		t.Fatal(err)
	}
	recorded := g.BlockZero
	otherRoot := chain.BlockZeroRecord{Source: recorded.Source, StateRoot: block.Hash{1}}
	run := func(fs vfs.FS, record chain.BlockZeroRecord, read func(*Importer) error) error {
		g.BlockZero = record
		ex, err := statemachine.New(g, shop("b"))
		if err != nil {
			t.Fatal(err)
		}
		s := storetest.Open(t, fs)
		defer closed(t, s)
		im, err := NewImporter(t.Context(), s, ex, limits())
		if err != nil {
			return err
		}
		if err := read(im); err != nil {
			return err
		}
		if have, err := s.HashAt(0); err != nil || have != zero || im.Height() != 3 {
			t.Errorf("the directory has %v, %v up to %d", have, err, im.Height())
		}
		_, err = im.Finish()
		return err
	}
	file := func(archive []byte) func(*Importer) error {
		return func(im *Importer) error { return im.Read(t.Context(), bytes.NewReader(archive)) }
	}
	for name, tt := range map[string]struct {
		record chain.BlockZeroRecord
		read   func(*Importer) error
		want   error
	}{
		"state": {recorded, file(latest), nil},
		"state twice": {recorded, func(im *Importer) error {
			return errors.Join(file(latest)(im), file(latest)(im))
		}, nil},
		"no record":    {chain.BlockZeroRecord{}, file(latest), statemachine.ErrNoCode},
		"another root": {otherRoot, file(latest), ErrRefused},
		"first blocks": {recorded, file(whole), statemachine.ErrNoCode},
	} {
		if err := run(vfs.NewMem(), tt.record, tt.read); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", name, err, tt.want)
		}
	}

	// A failed import leaves block 0 in the directory, so the next import no longer needs the block 0 record.
	fs := vfs.NewMem()
	if err := run(fs, recorded, file(whole)); !errors.Is(err, statemachine.ErrNoCode) {
		t.Fatal(err)
	}
	if err := run(fs, chain.BlockZeroRecord{}, file(latest)); err != nil {
		t.Error(err)
	}
}
