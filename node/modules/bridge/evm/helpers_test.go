package evm_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// Indexes of the devchain's accounts, by role. Account 0 deploys the contract and makes deposits.
const (
	gasKey       = 1
	processorKey = 2
	listenerKey  = 3
	approver1Key = 4
	approver2Key = 5
)

// testEnv is a devchain with a deployed bridge contract.
type testEnv struct {
	*testing.T
	chain    *devchain.Chain
	contract ethsig.Address
	start    uint64
	url      string
	// servers contains the in-memory providers of a test that runs in virtual time, by address.
	servers map[string]*httptest.Server
}

func sets() ledger.Sets {
	a := func(n int) ethsig.Address { return devchain.Key(n).Address() }
	return ledger.Sets{
		Processor: a(processorKey), ListenerQuorum: 1, ApproverQuorum: 2, PayGas: 300_000,
		Listeners: []ethsig.Address{a(listenerKey)}, Approvers: []ethsig.Address{a(approver1Key), a(approver2Key)},
		Tokens: []ethsig.Address{{}, devchain.Token},
	}
}

func newEnv(t *testing.T) *testEnv {
	t.Helper()
	t.Parallel() // these tests spend most of their time waiting
	c, err := devchain.New(devchain.Config{})
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	w := &testEnv{T: t, chain: c, url: server.URL}
	var d evm.Deployment
	w.mining(func() { d, err = w.client(evm.Config{Key: devchain.Key(0)}).Deploy(t.Context(), sets()) })
	w.contract = d.Contract
	w.start = d.Block
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// mining mines blocks in the background while f runs.
func (w *testEnv) mining(f func()) {
	w.Helper()
	ctx, stop := context.WithCancel(w.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			w.mine(1)
			select {
			case <-time.After(10 * time.Millisecond):
			case <-ctx.Done():
			}
		}
	}()
	f()
	stop()
	<-done
}

func (w *testEnv) mine(blocks int) {
	w.Helper()
	for range blocks {
		w.chain.Mine()
	}
}

// client returns a contract client. If config contains no URLs, the client connects directly to the devchain.
func (w *testEnv) client(config evm.Config) *evm.Client {
	w.Helper()
	if config.URLs == nil {
		config.URLs = []string{w.url}
	}
	config.ChainID, config.Chain, config.Contract = devchain.ChainID, "demo", w.contract
	if w.servers != nil {
		config.Dial = w.dial
	}
	c, err := evm.New(config)
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(c.Close)
	return c
}

// deposit makes n deposits of 1, 2, … wei, each in its own block.
func (w *testEnv) deposit(n int) {
	w.Helper()
	c := w.client(evm.Config{Key: devchain.Key(0)})
	w.mining(func() {
		for i := range n {
			if _, err := c.Deposit(w.Context(), chain.PublicKey{7}, ethsig.Address{},
				chain.NewAmount(uint64(i+1))); err != nil {
				w.Fatal(err)
			}
		}
	})
}

// order returns a signed payment of 1 wei.
func (w *testEnv) order(id uint64, to ethsig.Address) *ledger.SignedPaymentCall {
	d := ledger.Domain{ChainID: devchain.ChainID, Contract: w.contract, ChainHash: contract.ChainHash("demo")}
	o := &ledger.SignedPaymentCall{Withdrawal: ledger.Withdrawal{
		Payout: payoutID(id), To: to, Amount: chain.NewAmount(1),
	}}
	digest := d.WithdrawDigest(&o.Withdrawal)
	signers := []*ethkey.PrivateKey{devchain.Key(approver1Key), devchain.Key(approver2Key)}
	slices.SortFunc(signers, func(a, b *ethkey.PrivateKey) int {
		x, y := a.Address(), b.Address()
		return bytes.Compare(x[:], y[:])
	})
	for _, key := range append([]*ethkey.PrivateKey{devchain.Key(processorKey)}, signers...) {
		s := key.Sign(digest)
		o.Signatures = append(o.Signatures, s[:]...)
	}
	return o
}

// provider is a JSON-RPC proxy in front of the devchain that can inject faults.
type provider struct {
	url string
	// intercept can handle a request instead of the devchain, in which case it returns true.
	intercept func(w http.ResponseWriter, method string, body []byte) bool

	mu    sync.Mutex
	calls map[string]int
	sent  []*ethwire.Tx // the transactions that it has received
}

func (w *testEnv) provider(intercept func(w http.ResponseWriter, method string, body []byte) bool) *provider {
	w.Helper()
	p := &provider{intercept: intercept, calls: make(map[string]int)}
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // the client has given up
		}
		var q struct {
			Method string
			Params []json.RawMessage
		}
		if err := json.Unmarshal(body, &q); err != nil {
			w.Errorf("malformed request %q", body)
			return
		}
		p.mu.Lock()
		p.calls[q.Method]++
		if q.Method == "eth_sendRawTransaction" {
			var raw ethwire.Data
			if err := json.Unmarshal(q.Params[0], &raw); err != nil {
				w.Error(err)
			}
			tx, _, err := ethwire.DecodeTx(raw)
			if err != nil {
				w.Error(err)
			}
			p.sent = append(p.sent, tx)
		}
		p.mu.Unlock()
		if p.intercept != nil && p.intercept(out, q.Method, body) {
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		w.chain.ServeHTTP(out, r)
	}))
	w.Cleanup(server.Close)
	p.url = server.URL
	return p
}

func (p *provider) count(method string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.calls[method]
}

func (p *provider) transactions() []*ethwire.Tx {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.sent)
}

// payoutID returns a payout id that is derived from a number.
func payoutID(n uint64) block.Hash { return block.Hash(contract.Uint(n)) }

func payoutIDs(numbers ...uint64) (ids []block.Hash) {
	for _, n := range numbers {
		ids = append(ids, payoutID(n))
	}
	return ids
}
