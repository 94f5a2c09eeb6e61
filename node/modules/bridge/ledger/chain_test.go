package ledger

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// wallet is an Ed25519 account whose key is derived from a number.
type wallet struct {
	key ed25519.PrivateKey
	pub chain.PublicKey
}

func newWallet(n int) wallet {
	seed := sha256.Sum256(fmt.Appendf(nil, "wallet %d", n))
	key := ed25519.NewKeyFromSeed(seed[:])
	return wallet{key, chain.PublicKey(key.Public().(ed25519.PublicKey))}
}

// send returns a signed transaction that contains the given JSON message.
func (w wallet) send(nonce uint64, message string) *block.Tx {
	return block.SignTx(w.key,
		fmt.Appendf(nil, `{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[%s]}`, w.pub, nonce, message))
}

func transferJSON(to chain.PublicKey, amount string) string {
	return fmt.Sprintf(`{"type":"transfer","to":"%s","asset":"native","amount":"%s"}`, to, amount)
}

// processor signs the blocks of plainGenesis.
var processor = newWallet(1_000_000)

// plainGenesis returns a genesis without a bridge. It gives wallets 0 and 1 a native balance of 1000 each, and wallet 0
// also gets 50 gold.
func plainGenesis() *chain.Genesis {
	return &chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion,
		Created:   time.Date(2026, 1, 2, 3, 4, 5, 678_900_000, time.UTC),
		Processor: chain.Processor{PublicKey: processor.pub},
		Balances: map[chain.PublicKey]map[string]chain.Amount{
			newWallet(0).pub: {chain.NativeAsset: chain.NewAmount(1000), "gold": chain.NewAmount(50)},
			newWallet(1).pub: {chain.NativeAsset: chain.NewAmount(1000)},
		},
	}
}

func newExecutor(tb testing.TB, g *chain.Genesis, apps ...chain.App) *statemachine.Executor {
	tb.Helper()
	if len(apps) == 0 {
		apps = []chain.App{chain.Ledger()}
	}
	e, err := statemachine.New(g, apps...)
	if err != nil {
		tb.Fatal(err)
	}
	return e
}

// newChain returns an executor and its genesis state.
func newChain(tb testing.TB, g *chain.Genesis, apps ...chain.App) (*statemachine.Executor, *State) {
	tb.Helper()
	e := newExecutor(tb, g, apps...)
	_, s, err := e.Genesis(nil)
	return e, mustOpen(tb, s, err)
}

func mustOpen(tb testing.TB, s *statemachine.State, err error) *State {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
	bridges, err := Open(s)
	if err != nil {
		tb.Fatal(err)
	}
	return bridges
}

// mustBuild builds the next block. If no block is produced, it returns s unchanged.
func mustBuild(
	tb testing.TB, e *statemachine.Executor, s *State, txs ...*statemachine.Tx,
) (*block.Block, *State, []statemachine.TxResult) {
	tb.Helper()
	b, built, results, err := e.Build(s.State, statemachine.BuildSpec{
		Proposer: "node1", Term: 3, NowMs: s.TimeMs() + 10,
	}, txs)
	if b == nil && err == nil {
		return nil, s, results
	}
	next := mustOpen(tb, built, err)
	if got, want := holdings(tb, next, nil), holdings(tb, s, next.Events()); !maps.Equal(got, want) {
		tb.Fatalf("block %d: the balances are %v, its events give %v", next.Height(), got, want)
	}
	return b, next, results
}

// holdings returns all balances in s, keyed by account and asset, after applying the movements in events.
func holdings(tb testing.TB, s *State, events *block.Events) map[string]chain.Amount {
	tb.Helper()
	all := map[string]chain.Amount{}
	if err := s.Balances(context.Background(), func(of chain.PublicKey, asset string, amount chain.Amount) bool {
		all[of.String()+asset] = amount
		return true
	}); err != nil {
		tb.Fatal(err)
	}
	for i := 0; events != nil && i < len(events.List); i++ {
		var m chain.Movement
		if e := events.List[i]; !chain.IsMovement(e.Type) || json.Unmarshal(e.Fields, &m) != nil {
			continue
		}
		if m.From != nil {
			all[m.From.String()+m.Asset], _ = all[m.From.String()+m.Asset].Sub(m.Amount)
		}
		if m.To != nil {
			all[m.To.String()+m.Asset], _ = all[m.To.String()+m.Asset].Add(m.Amount)
		}
	}
	maps.DeleteFunc(all, func(_ string, a chain.Amount) bool { return a.IsZero() })
	return all
}

func balance(tb testing.TB, s *State, of chain.PublicKey, asset string) string {
	tb.Helper()
	return holdings(tb, s, nil)[of.String()+asset].String()
}
