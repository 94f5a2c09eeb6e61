package cli

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/statesync"
)

// ahead is the store of a node that others fetch from. Every tenth state is stored.
type ahead struct {
	t     *testing.T
	files *config.Node
	store *blockstore.Store
	ex    *chain.Executor
	st    *chain.State
	url   string
	// rotateAt is the height whose block replaces files.ProcessorKey, 0 for none.
	rotateAt block.Height
}

func newAhead(t *testing.T, conf string) *ahead {
	t.Helper()
	a := &ahead{t: t}
	var err error
	if a.files, err = batonProgram().Open(conf); err != nil {
		t.Fatal(err)
	}
	if a.ex, err = chain.New(a.files.Genesis, chain.Ledger{}); err != nil {
		t.Fatal(err)
	}
	if a.store, err = blockstore.Open(blockstore.Options{
		Dir:    filepath.Join(t.TempDir(), "ahead"),
		Logger: zerolog.Nop(),
	}); err != nil {
		t.Fatal(err)
	}
	zero, st, err := a.ex.Genesis(a.store)
	if err != nil {
		t.Fatal(err)
	}
	a.st = st
	a.write(blockstore.Batch{Append: []*block.Block{zero}})
	server := statesync.NewServer(statesync.ServerConfig{
		Store: a.store, Signers: a, ChainID: a.files.Genesis.ChainID, Genesis: zero.Hash(), Logger: zerolog.Nop(),
	})
	web := httptest.NewServer(server)
	a.url = web.URL
	t.Cleanup(func() {
		web.Close()
		if err := server.Close(); err != nil {
			t.Error(err)
		}
		if err := a.store.Close(); err != nil {
			t.Error(err)
		}
	})
	return a
}

func (a *ahead) Signers() block.Signers { return a.st.Signers() }

// rotation returns the transaction that replaces the processor key in the next block.
func (a *ahead) rotation() (*chain.Tx, error) {
	genesis, err := a.store.HashAt(0)
	if err != nil {
		return nil, err
	}
	_, key, _ := ed25519.GenerateKey(nil)
	g := block.Grant{PublicKey: block.KeyOf(key)}
	g.Sign(genesis, a.files.ProcessorKey)
	a.files.ProcessorKey = key
	return a.ex.SignRotation(a.st, g, 0, key)
}

func (a *ahead) write(b blockstore.Batch) {
	a.t.Helper()
	done := make(chan error, 1)
	a.store.Enqueue(b, func(err error) { done <- err })
	if err := <-done; err != nil {
		a.t.Fatal(err)
	}
}

// grow adds final blocks up to a height, each with a payment.
func (a *ahead) grow(keyFile string, to block.Height) {
	a.t.Helper()
	key, err := batonProgram().LoadKey(keyFile)
	if err != nil {
		a.t.Fatal(err)
	}
	for h := a.st.Height() + 1; h <= to; h++ {
		payload, err := json.Marshal(map[string]any{
			"chain_id": a.files.Genesis.ChainID, "public_key": fmt.Sprintf("%x", []byte(config.PublicKey(key))),
			"nonce": int(h) - 1 - len(a.Signers().Rotations),
			"messages": []any{map[string]any{
				"type": "transfer", "to": fmt.Sprintf("%064x", h), "asset": "native",
				"amount": "5",
			}},
		})
		if err != nil {
			a.t.Fatal(err)
		}
		tx, err := a.ex.Parse(block.SignTx(key, payload))
		if h == a.rotateAt {
			tx, err = a.rotation()
		}
		if err != nil {
			a.t.Fatal(err)
		}
		b, next, _, err := a.ex.Build(a.st,
			chain.BuildSpec{Proposer: "node1", Term: 1, NowMs: int64(h), MaxBytes: 1 << 20, MaxTxs: 10},
			[]*chain.Tx{tx})
		if err != nil || b == nil {
			a.t.Fatal(b, err)
		}
		a.st = next
		a.write(blockstore.Batch{
			Append: []*block.Block{b}, Commit: &blockstore.Commit{Height: h, Hash: b.Hash(), CTerm: 1, From: h},
			Signed: []blockstore.Signed{{
				Height: h, Hash: b.Hash(),
				Signature: block.Sign(a.files.ProcessorKey, b.Hash()),
			}},
		})
		if h%10 == 0 {
			if _, err := a.store.SaveState(a.t.Context(), a.st.Map().Freeze(), h, b.Hash()); err != nil {
				a.t.Fatal(err)
			}
		}
	}
}

// sync fills a folder with the newest state and the blocks after it, and updates it later. The folder is that of a new
// node.
func TestSync(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	me := filepath.Join(t.TempDir(), "me.json")
	pub := strings.TrimSpace(good(t, "key", "new", "--out", me))
	dir, conf := cluster(t, "--hosts", strings.Join([]string{ownHost(), ownHost(), ownHost()}, ","), "--fund",
		pub+"=1000000")
	a := newAhead(t, conf)
	a.rotateAt = 7
	data := filepath.Join(dir, "node1/data")

	mustHave(t, refused(t, "sync", "--config", conf), "no peer can serve it", "node2: ", "node3: ")
	mustHave(t, refused(t, "sync", "--config", conf, "--from", "127.0.0.1:1"), "--from 127.0.0.1:1")
	mustHave(t, refused(t, "sync", "--config", conf, "--from", a.url), a.url)
	a.grow(me, 35)
	mustHave(t, good(t, "sync", "--config", conf, "--from", a.url), "state of block 30", "at block 35")
	mustHave(t, good(t, "block", "verify", "--config", conf), "35")
	mustHave(t, good(t, "sync", "--config", conf, "--from", a.url), "at block 35")
	a.grow(me, 38)
	mustHave(t, good(t, "sync", "--config", conf, "--from", a.url), "at block 38")
	a.grow(me, 52)
	var last step
	for line := range strings.Lines(good(t, "sync", "--config", conf, "--from", a.url, "--json")) {
		last = step{}
		readJSON(t, line, &last)
	}
	if last.Phase != "done" || last.Height != 52 || last.Bytes == 0 {
		t.Errorf("%+v", last)
	}
	s, err := blockstore.Open(blockstore.Options{Dir: data, Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	if tip, hash := s.Tip(); tip != 52 || hash != a.st.BlockHash() || s.Base() != 50 || s.Election() != nil ||
		s.Import() != blockstore.ImportedJoins {
		t.Errorf("tip %d, base %d, import %d", tip, s.Base(), s.Import())
	}
	mustHave(t, refused(t, "sync", "--config", conf, "--from", a.url), data, "in use")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	t.Run("modes", func(t *testing.T) {
		for mode, base := range map[string]block.Height{
			"block": 0, "archive": 0, "from:25": 20, "from:3": 10,
			"state": 50,
		} {
			folder := filepath.Join(t.TempDir(), "data")
			t.Setenv("BATON_DATA_DIR", folder)
			mustHave(t, good(t, "sync", "--config", conf, "--from", a.url, "--mode", mode), "at block 52")
			r, err := blockstore.OpenReader(nil, folder)
			if err != nil {
				t.Fatal(err)
			}
			if r.Base() != base || r.Committed().Height != 52 {
				t.Errorf("%s: blocks from %d to %d", mode, r.Base(), r.Committed().Height)
			}
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
			mustHave(t, good(t, "block", "verify", "--config", conf), "52")
		}
		mustHave(t, refused(t, "sync", "--config", conf, "--from", a.url, "--mode", "fast"), "sync.mode")
	})
	t.Run("pin", func(t *testing.T) {
		t.Setenv("BATON_DATA_DIR", filepath.Join(t.TempDir(), "data"))
		t.Setenv("BATON_SYNC_PIN_HEIGHT", "44")
		t.Setenv("BATON_SYNC_PIN_HASH", strings.Repeat("ab", 32))
		for _, mode := range []string{"state", "block"} {
			mustHave(t, refused(t, "sync", "--config", conf, "--from", a.url, "--mode", mode), "trusted block")
		}
		hash, err := a.store.HashAt(44)
		if err != nil {
			t.Fatal(err)
		}
		t.Setenv("BATON_SYNC_PIN_HASH", hash.String())
		mustHave(t, good(t, "sync", "--config", conf, "--from", a.url), "at block 52")
	})
	t.Run("another chain", func(t *testing.T) {
		_, other := cluster(t)
		mustHave(t, refused(t, "sync", "--config", other, "--from", a.url), "serves chain")
	})
	t.Run("a folder in which a node has run", func(t *testing.T) {
		folder := filepath.Join(t.TempDir(), "data")
		s, err := blockstore.Open(blockstore.Options{Dir: folder, Logger: zerolog.Nop()})
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		s.Enqueue(blockstore.Batch{Election: []byte("a vote")}, func(err error) { done <- err })
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		t.Setenv("BATON_DATA_DIR", folder)
		mustHave(t, refused(t, "sync", "--config", conf, "--from", a.url), folder, "a node has run in it")
	})
}
