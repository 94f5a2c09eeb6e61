package statemachine

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"testing"
	"time"
	"unsafe"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// wallet is a test account whose key is derived from a number.
type wallet struct {
	key ed25519.PrivateKey
	pub chain.PublicKey
}

func newWallet(n int) wallet {
	seed := sha256.Sum256(fmt.Appendf(nil, "wallet %d", n))
	key := ed25519.NewKeyFromSeed(seed[:])
	return wallet{key, chain.PublicKey(key.Public().(ed25519.PublicKey))}
}

func newWallets(n int) []wallet {
	ws := make([]wallet, n)
	for i := range ws {
		ws[i] = newWallet(i)
	}
	return ws
}

func (w wallet) sign(payload string) *block.Tx { return block.SignTx(w.key, []byte(payload)) }

// transfer returns a signed transaction with a single transfer of the native asset.
func (w wallet) transfer(nonce uint64, to chain.PublicKey, amount string) *block.Tx {
	return w.messages(nonce, 0, transferJSON(to, chain.NativeAsset, amount))
}

func (w wallet) messages(nonce, maxHeight uint64, messages string) *block.Tx {
	return w.sign(fmt.Sprintf(`{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[%s],"max_height":%d}`,
		w.pub, nonce, messages, maxHeight))
}

func transferJSON(to chain.PublicKey, asset, amount string) string {
	return fmt.Sprintf(`{"type":"transfer","to":"%s","asset":"%s","amount":"%s"}`, to, asset, amount)
}

var testCreated = time.Date(2026, 1, 2, 3, 4, 5, 678_900_000, time.UTC)

// testGenesis returns a genesis that gives every wallet 1000 of the native asset, and the first wallet 50 gold as well.
func testGenesis(ws []wallet) *chain.Genesis {
	g := &chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: testCreated,
		Processor: chain.Processor{PublicKey: newWallet(1_000_000).pub},
		Listeners: chain.SignerSet{
			Quorum: 1, PublicKeys: []chain.PublicKey{newWallet(1_000_001).pub, newWallet(1_000_002).pub},
		},
		Balances: map[chain.PublicKey]map[string]chain.Amount{},
	}
	for i, w := range ws {
		g.Balances[w.pub] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1000)}
		if i == 0 {
			g.Balances[w.pub]["gold"] = chain.NewAmount(50)
		}
	}
	return g
}

func newExecutor(tb testing.TB, g *chain.Genesis, apps ...chain.App) *Executor {
	tb.Helper()
	if len(apps) == 0 {
		apps = []chain.App{chain.Ledger()}
	}
	e, err := New(g, apps...)
	if err != nil {
		tb.Fatal(err)
	}
	return e
}

// newChain returns an executor and its genesis state.
func newChain(tb testing.TB, g *chain.Genesis, apps ...chain.App) (*Executor, *State) {
	tb.Helper()
	e := newExecutor(tb, g, apps...)
	_, s, err := e.Genesis(nil)
	if err != nil {
		tb.Fatal(err)
	}
	return e, s
}

func mustParse(tb testing.TB, e *Executor, raw ...*block.Tx) []*Tx {
	tb.Helper()
	txs := make([]*Tx, len(raw))
	for i := range raw {
		tx, err := e.Parse(raw[i])
		if err != nil {
			tb.Fatalf("parse %s: %v", raw[i].Payload, err)
		}
		txs[i] = tx
	}
	return txs
}

func mustBuild(tb testing.TB, e *Executor, s *State, txs ...*Tx) (*block.Block, *State, []TxResult) {
	tb.Helper()
	b, next, results, err := e.Build(s, BuildSpec{Proposer: "node1", Term: 3, NowMs: s.TimeMs() + 10}, txs)
	if err != nil {
		tb.Fatal(err)
	}
	if _, test := tb.(*testing.T); test && b != nil {
		checkMovements(tb, s, next)
	}
	return b, next, results
}

func balance(tb testing.TB, s *State, pub chain.PublicKey, asset string) string {
	tb.Helper()
	a, err := s.Account(pub)
	if err != nil {
		tb.Fatal(err)
	}
	if v, ok := a.Balances[asset]; ok {
		return v
	}
	return "0"
}

// callOf returns the executor's side of a Context, which [callContext.public] has returned.
func callOf(ctx *chain.Context) *callContext {
	return (*callContext)(unsafe.Add(unsafe.Pointer(ctx), -int(unsafe.Offsetof(callContext{}.forApp))))
}
