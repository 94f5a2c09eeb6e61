package mempool

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// blockMaker creates real transactions and builds real blocks from them.
type blockMaker struct {
	tb    testing.TB
	exec  *statemachine.Executor
	state *statemachine.State
	keys  []ed25519.PrivateKey
}

// noteApp returns the ledger with an optional note in each transfer, so that tests can choose the size of a
// transaction.
func noteApp() chain.App {
	type transfer struct {
		To     chain.PublicKey `json:"to"`
		Asset  string          `json:"asset"`
		Amount chain.Amount    `json:"amount"`
		Note   string          `json:"note,omitempty"`
	}
	app := chain.Ledger()
	app.Handlers = chain.Handlers{chain.On("transfer", func(ctx *chain.Context, t transfer) error {
		return ctx.Transfer(ctx.Sender(), t.To, t.Asset, t.Amount)
	})}
	return app
}

func newBlockMaker(tb testing.TB, accounts int) *blockMaker {
	tb.Helper()
	b := &blockMaker{tb: tb}
	g := &chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1_700_000_000, 0),
		Processor: chain.Processor{PublicKey: chain.PublicKey{2}},
		Balances:  map[chain.PublicKey]map[string]chain.Amount{},
	}
	for i := range accounts {
		seed := sha256.Sum256(fmt.Appendf(nil, "account %d", i))
		b.keys = append(b.keys, ed25519.NewKeyFromSeed(seed[:]))
		g.Balances[b.pub(i)] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1_000_000)}
	}
	var err error
	if b.exec, err = statemachine.New(g, noteApp()); err != nil {
		tb.Fatal(err)
	}
	if _, b.state, err = b.exec.Genesis(nil); err != nil {
		tb.Fatal(err)
	}
	return b
}

func (b *blockMaker) pub(account int) chain.PublicKey {
	return chain.PublicKey(b.keys[account].Public().(ed25519.PublicKey))
}

// tx returns a payment. Vary amount to get different transactions with the same nonce, and pad to increase the size.
func (b *blockMaker) tx(account int, nonce, amount uint64, pad int) *statemachine.Tx {
	b.tb.Helper()
	payload := fmt.Sprintf(`{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[`+
		`{"type":"transfer","to":"%s","asset":"native","amount":"%d","note":"%s"}]}`,
		b.pub(account), nonce, b.pub(0), amount, strings.Repeat("x", pad))
	tx, err := b.exec.Parse(block.SignTx(b.keys[account], []byte(payload)))
	if err != nil {
		b.tb.Fatal(err)
	}
	return tx
}

func (b *blockMaker) pay(account int, nonce uint64) *statemachine.Tx {
	b.tb.Helper()
	return b.tx(account, nonce, 1, 0)
}

// build takes transactions from the pool, builds a block from them and resolves them, as a leader does.
func (b *blockMaker) build(
	p *Pool, maxTxs int,
) (taken []*statemachine.Tx, results []statemachine.TxResult, over []*statemachine.Tx) {
	b.tb.Helper()
	taken = p.Take(1<<20, 1<<30)
	_, next, results, err := b.exec.Build(b.state, statemachine.BuildSpec{MaxTxs: maxTxs}, taken)
	if err != nil {
		b.tb.Fatal(err)
	}
	b.state = next
	over = p.Resolve(taken, results)
	check(b.tb, p)
	checkSignalled(b.tb, p)
	return taken, results, over
}

func add(tb testing.TB, p *Pool, now time.Duration, txs ...*statemachine.Tx) {
	tb.Helper()
	for _, tx := range txs {
		if _, err := p.Add(tx, "", now); err != nil {
			tb.Fatalf("add nonce %d: %v", tx.Nonce(), err)
		}
	}
	check(tb, p)
	checkSignalled(tb, p)
}

func wantTxs(tb testing.TB, what string, got []*statemachine.Tx, want ...*statemachine.Tx) {
	tb.Helper()
	if !slices.Equal(got, want) {
		tb.Fatalf("%s: %s, want %s", what, describe(got), describe(want))
	}
}

func describe(txs []*statemachine.Tx) string {
	var s []string
	for _, tx := range txs {
		s = append(s, fmt.Sprintf("%.4s/%d", tx.Sender().String(), tx.Nonce()))
	}
	return "[" + strings.Join(s, " ") + "]"
}

// check verifies the invariants of the pool.
func check(tb testing.TB, p *Pool) {
	tb.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	var size, taken, takenSize, readySize, placed, waiting, turns int
	for hash, e := range p.entries {
		if e.tx.Hash() != hash {
			tb.Fatal("entry under another hash")
		}
		size += e.tx.Size()
		if e.status == statusTaken {
			taken++
			takenSize += e.tx.Size()
		}
	}
	for k, a := range p.accounts {
		if a.sender != k || len(a.ready)+len(a.waiting) == 0 {
			tb.Fatal("account under another key, or empty")
		}
		if (a.client != nil) != (len(a.ready) > 0) || a.client != nil && a.client != a.ready[0].client {
			tb.Fatal("the account is not with the client of its next transaction")
		}
		if a.client != nil {
			turns++
		}
		if n := len(a.ready); n > 0 && len(a.waiting) > 0 && a.ready[n-1].tx.Nonce() > a.waiting[0].tx.Nonce() {
			tb.Fatal("something waits below what is ready")
		}
		if len(a.waiting) > p.limits.AheadTxs {
			tb.Fatalf("%d wait", len(a.waiting))
		}
		if !slices.IsSortedFunc(a.ready, compareEntries) || !slices.IsSortedFunc(a.waiting, compareEntries) {
			tb.Fatal("nonces out of order")
		}
		for _, e := range a.ready {
			if e.status != statusReady || p.entries[e.tx.Hash()] != e {
				tb.Fatal("stray ready entry")
			}
			readySize += e.tx.Size()
		}
		for _, e := range a.waiting {
			if e.status != statusWaiting || p.entries[e.tx.Hash()] != e || p.waiting[e.heapIndex] != e {
				tb.Fatal("stray waiting entry")
			}
		}
		placed += len(a.ready) + len(a.waiting)
		waiting += len(a.waiting)
	}
	if readySize != p.readyBytes {
		tb.Fatalf("%d bytes are ready, but the pool counts %d", readySize, p.readyBytes)
	}
	for _, e := range p.stalled {
		if p.entries[e.tx.Hash()] != e {
			tb.Fatal("a stalled transaction has left the pool")
		}
	}
	queued, entries := 0, 0
	for i, c := range p.queue {
		if c.heapIndex != i || len(c.accounts) == 0 || c.planned != 0 || i > 0 && p.queue.Less(i, (i-1)/2) {
			tb.Fatal("the queue of clients is out of order")
		}
		for j, a := range c.accounts {
			if a.heapIndex != j || j > 0 && c.accounts.Less(j, (j-1)/2) {
				tb.Fatal("a client's accounts are out of order")
			}
		}
		queued += len(c.accounts)
	}
	for _, c := range p.clients {
		entries += c.entries
	}
	if entries != len(p.entries) || size != p.bytes || taken != p.taken || takenSize != p.takenBytes ||
		placed+taken != len(p.entries) || waiting != len(p.waiting) || turns != queued {
		tb.Fatalf("counts: bytes %d/%d, taken %d/%d, %d/%d, placed %d of %d, waiting %d/%d, turns %d/%d", size, p.bytes,
			taken, p.taken, takenSize, p.takenBytes, placed, len(p.entries), waiting, len(p.waiting), turns,
			queued)
	}
	if len(p.entries) > p.limits.MempoolTxs || size > p.limits.MempoolBytes {
		tb.Fatal("over the limits")
	}
}

// checkSignalled checks that the Ready channel is signalled if any transaction is ready.
func checkSignalled(tb testing.TB, p *Pool) {
	tb.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queue) > 0 && len(p.signal) == 0 {
		tb.Fatal("a transaction is ready without a signal")
	}
}
