package apptest

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/processor"
)

// fixture returns the options of the chain that is stored in testdata. That chain contains payments under both
// application versions, an executed and a canceled idempotency key, and checkpoints.
func fixture(prepare func(cfg *processor.Config)) Options {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	return Options{Start: start, Balances: Balances{"ann": {"native": 100}}, Node: func(cfg *processor.Config) {
		cfg.Apps = []chain.App{newTally("tally-2", 2), newTally("tally-1", 1)}
		cfg.State.CheckpointBlocks = 2
		prepare(cfg)
	}}
}

func unpack(t *testing.T, file, dir string) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() //nolint:errcheck // only read from
	z, err := zstd.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	for r := tar.NewReader(z); ; {
		head, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(head.Name))
		if head.FileInfo().IsDir() {
			err = os.MkdirAll(path, 0o700)
		} else {
			var content []byte
			if content, err = io.ReadAll(r); err == nil {
				err = os.WriteFile(path, content, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// The current code must open these data directories of earlier releases, and continue their chains. Replaying their
// blocks must also produce the same states, because the meaning of an old block must never change. New fixtures belong
// in node/test/compat/stored.
func TestOldDirs(t *testing.T) {
	files, err := filepath.Glob("testdata/directory-*.tar.zst")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			var cfg processor.Config
			c := NewCluster(t, 1, newTally("tally-1", 1), fixture(func(own *processor.Config) {
				if err := os.MkdirAll(own.MetaDir, 0o700); err != nil {
					t.Fatal(err)
				}
				unpack(t, file, own.MetaDir)
				cfg = *own
			}))
			want, err := os.ReadFile(filepath.Join(cfg.MetaDir, "want"))
			if err != nil {
				t.Fatal(err)
			}
			n := c.nodes[0]
			st := n.State()
			if got := fmt.Sprintf("%d %s %s\n", st.Height(), st.BlockHash(), st.Root()); got != string(want) {
				t.Errorf("the directory ends with %s, not %s", got, want)
			}
			replay(t, n.Node, cfg.Genesis, cfg.Apps, st)
			for key, canceled := range map[string]bool{"paid": false, "canceled": true} {
				s, err := c.Sender("ann").SendOnce(t.Context(), key, payOne)
				if err != nil || s.Canceled != canceled || s.Height > st.Height() {
					t.Errorf("the retry of the key %q got %+v, %v", key, s, err)
				}
			}
			c.Send("ann", payment{Amount: chain.NewAmount(1)})
			genesis, err := n.Final(t.Context(), 0)
			if err != nil {
				t.Fatal(err)
			}
			c.Stop(0)
			signers := cfg.Genesis.Signers()
			if rep, err := blockstore.VerifyDir(nil, cfg.DataDir, &signers, genesis.Block.Hash(), nil); err != nil ||
				!rep.OK() || rep.Committed != st.Height()+1 {
				t.Errorf("%+v, %v", rep, err)
			}
		})
	}
}

// replay re-executes all of a node's blocks, and checks that the result is the state last.
func replay(t *testing.T, n *processor.Node, g *chain.Genesis, apps []chain.App, last *statemachine.State) {
	t.Helper()
	ex, err := statemachine.New(g, apps...)
	if err != nil {
		t.Fatal(err)
	}
	_, st, err := ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	for h := block.Height(1); h <= last.Height(); h++ {
		f, err := n.Final(t.Context(), h)
		if err == nil {
			st, err = ex.Replay(st, f.Block)
		}
		if err != nil {
			t.Fatalf("execute block %d of an earlier release: %v", h, err)
		}
	}
	if st.Root() != last.Root() {
		t.Errorf("the state root is %s, was %s", st.Root(), last.Root())
	}
}
