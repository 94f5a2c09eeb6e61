package processor

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
)

// TestStateIsProvenAndPruned verifies that a node keeps the configured number of states and serves proofs, even after a
// restart. Afterwards its directory must be complete and contain no unreferenced data.
func TestStateIsProvenAndPruned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.State.CheckpointBlocks, cfg.State.Keep = 3, 2
		})
		c.startAll()
		c.leader()
		ctx := within(t)
		trusted := c.genesis.Signers()
		for i := range uint64(60) {
			if _, err := c.nodes[0].Submit(ctx, c.transfer(0, i, chain.PublicKey{byte(i), 1}, "1")); err != nil {
				t.Fatal(err)
			}
			if i == 30 {
				c.stop(0)
				c.start(0)
				c.leader()
			}
			if i%10 > 0 {
				continue
			}
			cl, err := client.New([]string{c.url(0)}, client.Options{HTTP: c.http, Signers: trusted})
			if err != nil {
				t.Fatal(err)
			}
			user := pub(c.users[0])
			a, err := cl.ProvenAccount(ctx, user[:])
			if err != nil || a.Nonce != i+1 {
				t.Fatalf("account %+v, %v", a, err)
			}
			if a, err = cl.ProvenAccount(ctx, make([]byte, 32)); i == 0 &&
				(err != nil || a.Nonce != 0 || a.Proof.Present) {
				t.Fatalf("nobody's account %+v, %v", a, err)
			}
			e, err := cl.State(ctx, []byte("c/chain_id"))
			if err != nil || !e.Present || string(e.Value) != "test" {
				t.Fatalf("chain id %+v, %v", e, err)
			}
			if e, err = cl.State(ctx, []byte("nothing")); err != nil || e.Present {
				t.Fatalf("nothing %+v, %v", e, err)
			}
			if err := e.Proof.Verify(c.genesisHash(), block.Signers{First: block.KeyOf(testKey(3))}); !errors.Is(err,
				api.ErrBlockSignature) {
				t.Fatalf("under another key: %v", err)
			}
			cl.Close()
		}
		store := c.nodes[0].store
		nonce := uint64(60)
		c.until("old states are gone", func() bool {
			// A state is skipped if another one is still being written, which happens often on a slow disk.
			if _, err := c.nodes[0].Submit(ctx, c.transfer(0, nonce, chain.PublicKey{1, 1}, "1")); err != nil {
				t.Fatal(err)
			}
			nonce++
			all, err := store.Checkpoints()
			if err != nil {
				t.Fatal(err)
			}
			latest := all[len(all)-1]
			// the states of the latest blocks are kept in memory
			return latest.Seq > 10 && latest.Height > 50 && len(all) <= 4
		})
		c.stop(0)
		rep, err := blockstore.VerifyDir(c.disk, c.cfgs[0].DataDir, &trusted, c.genesisHash(), nil)
		if err != nil || !rep.OK() || rep.StaleNodes == 0 {
			t.Fatalf("%+v %v", rep, err)
		}
	})
}

// genesisHash returns the hash of block 0.
func (c *testCluster) genesisHash() block.Hash {
	c.t.Helper()
	ex, err := statemachine.New(c.genesis, chain.Ledger())
	if err != nil {
		c.t.Fatal(err)
	}
	b, _, err := ex.Genesis(nil)
	if err != nil {
		c.t.Fatal(err)
	}
	return b.Hash()
}

// TestResponsesOfAnotherChain verifies that a client rejects proofs, events and blocks from a chain with a different
// genesis block, even if the chain ID and the processor key match.
func TestResponsesOfAnotherChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 1, nil)
		c.pay(0, 1)
		signers := c.genesis.Signers()
		final, err := c.nodes[0].Final(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		local := c.nodes[0].finals.Genesis().Hash()
		for wanted, want := range map[client.Chain]error{
			{ID: "test", Genesis: local}:         nil,
			{ID: "test", Genesis: block.Hash{1}}: client.ErrChainMismatch,
			{ID: "other"}:                        client.ErrChainMismatch,
		} {
			cl, err := client.New([]string{c.url(0)}, client.Options{HTTP: c.http, Chain: wanted, Signers: signers})
			if err != nil {
				t.Fatal(err)
			}
			got := map[string]error{}
			_, got["account"] = cl.ProvenAccount(t.Context(), pubKey(c.users[0]))
			_, got["state"] = cl.State(t.Context(), []byte("nothing"))
			_, got["block"] = cl.Block(t.Context(), 1)
			_, got["blocks"] = cl.Blocks(t.Context(), 0, 2)
			got["signed block"] = cl.VerifyBlock(t.Context(), api.NewBlock(final, signers))
			if want != nil {
				got["events"] = cl.VerifyEvents(t.Context(), &client.BlockEvents{Height: 1})
			}
			for name, err := range got {
				if !errors.Is(err, want) {
					t.Errorf("%s for %+v: %v, want %v", name, wanted, err, want)
				}
			}
		}
	})
}
