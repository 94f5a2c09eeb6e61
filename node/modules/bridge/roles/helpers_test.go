package roles

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

const (
	testChain  = "test"
	testBridge = "eth"
	listeners  = 3
	approvers  = 3
	quorum     = 2
)

// testEnv contains a baton chain and an external chain. On the baton chain, every transaction gets its own block. On
// the external chain, blocks are produced by calling mine.
type testEnv struct {
	*testing.T
	ex        *statemachine.Executor
	st        *ledger.State
	external  *devchain.Chain
	url       string
	genesis   *chain.Genesis
	processor *ethkey.PrivateKey
	listeners []*ethkey.PrivateKey
	approvers []*ethkey.PrivateKey
	user      *ethkey.PrivateKey

	submitted  int
	unexecuted error // the result of CheckExecuted
	diskErr    error // the result of PersistChain

	finality    string        // for new clients; empty selects the default
	resendAfter time.Duration // for new clients
	changeLink  func(*Link)   // if not nil, modifies the links of new roles
}

// blockKey is the key with which the processor signs blocks.
var blockKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))

// testKey returns a key derived from n.
func testKey(t *testing.T, n byte) *ethkey.PrivateKey {
	t.Helper()
	k, err := ethkey.NewPrivateKey(bytes.Repeat([]byte{n}, ethkey.PrivateKeyBytes))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// newEnv returns a testEnv with the bridge testBridge, plus the bridges in others, for which no contract is deployed.
func newEnv(t *testing.T, others ...ledger.Config) *testEnv {
	t.Helper()
	return newEnvWith(t, func(g *chain.Genesis) { ledger.SetBridges(g, append(ledger.Bridges(g), others...)...) })
}

// newEnvWith is like newEnv, but lets change modify the genesis.
func newEnvWith(t *testing.T, change func(*chain.Genesis)) *testEnv {
	t.Helper()
	w := &testEnv{T: t, processor: testKey(t, 1), user: testKey(t, 2), resendAfter: time.Millisecond}
	var err error
	if w.external, err = devchain.New(devchain.Config{}); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(w.external)
	t.Cleanup(server.Close)
	w.url = server.URL
	set := func(first byte, n int) ([]*ethkey.PrivateKey, chain.SignerSet) {
		keys, s := make([]*ethkey.PrivateKey, n), chain.SignerSet{Quorum: quorum}
		for i := range keys {
			keys[i] = testKey(t, first+byte(i))
			s.PublicKeys = append(s.PublicKeys, chain.EVMAccount(keys[i].Address()))
		}
		return keys, s
	}
	g := &chain.Genesis{
		ChainID: testChain, ChainVersion: chain.LedgerVersion, Created: time.Unix(1, 0),
		Processor: chain.Processor{
			PublicKey: chain.PublicKey(blockKey.Public().(ed25519.PublicKey)), Bridge: accountOf(w.processor),
		},
		Modules: []chain.Module{ledger.Module{{
			Name: testBridge, ChainID: devchain.ChainID, PayGas: 300_000, FeeAccount: chain.PublicKey{5},
			Assets: []ledger.Asset{
				{Asset: "ETH", MinWithdraw: chain.NewAmount(1)},
				{Asset: "TOK", Token: devchain.Token, MinWithdraw: chain.NewAmount(1)},
			},
		}}},
	}
	change(g)
	w.listeners, g.Listeners = set(20, listeners)
	w.approvers, g.Approvers = set(40, approvers)
	b := &ledger.Bridges(g)[0]
	sets, _ := ledger.GenesisSets(g, testBridge)
	d := w.deploy(sets)
	b.Contract = d.Contract
	b.Start = d.Block
	w.genesis = g
	if w.ex, err = statemachine.New(g, chain.Ledger()); err != nil {
		t.Fatal(err)
	}
	_, first, err := w.ex.Genesis(nil)
	w.setState(first, err)
	return w
}

func (w *testEnv) deploy(sets ledger.Sets) (d evm.Deployment) {
	w.Helper()
	var err error
	w.mining(func() { d, err = w.client(devchain.Key(0)).Deploy(w.Context(), sets) })
	w.check(err)
	return d
}

func (w *testEnv) setState(st *statemachine.State, err error) {
	w.Helper()
	w.check(err)
	w.st, err = ledger.Open(st)
	w.check(err)
}

// ClientError implements [StateSource].
func (*testEnv) ClientError(_ *statemachine.State, err error) error { return err }

// mining mines external blocks in the background while f runs.
func (w *testEnv) mining(f func()) {
	ctx, stop := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() { w.external.Run(ctx) })
	f()
	stop()
	running.Wait()
}

// mine mines enough external blocks to make the pending transactions final.
func (w *testEnv) mine() {
	w.Helper()
	for range 4 {
		w.external.Mine()
	}
}

// client returns a new contract client, which shares no state with other clients. payer may be nil.
func (w *testEnv) client(payer *ethkey.PrivateKey) *evm.Client {
	w.Helper()
	var contract ethsig.Address
	if w.genesis != nil {
		contract = ledger.Bridges(w.genesis)[0].Contract
	}
	return w.clientOf(contract, payer)
}

func (w *testEnv) clientOf(contract ethsig.Address, payer *ethkey.PrivateKey) *evm.Client {
	w.Helper()
	c, err := evm.New(evm.Config{
		URLs: []string{w.url}, ChainID: devchain.ChainID, Chain: testChain, Key: payer, ResendAfter: w.resendAfter,
		Finality: w.finality, Contract: contract,
	})
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(c.Close)
	return c
}

// State, WaitHeight, ConsistentState, Ready, CheckExecuted, PersistChain and Withdrawals implement [Chain].
func (w *testEnv) State() *statemachine.State { return w.st.State }

func (w *testEnv) WaitHeight(ctx context.Context, h block.Height) (*statemachine.State, error) {
	if w.st.Height() >= h {
		return w.st.State, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func (w *testEnv) ConsistentState(context.Context) (*statemachine.State, error) {
	return w.st.State, nil
}

func (w *testEnv) CheckExecuted(block.Height) error { return w.unexecuted }

func (*testEnv) IsObserver(*statemachine.State) bool { return false }

func (w *testEnv) PersistChain() error { return w.diskErr }

func (w *testEnv) Ready() error { return nil }

func (w *testEnv) Withdrawals(_ context.Context, name string, q api.WithdrawalQuery, _ bool) (api.Withdrawals, error) {
	b, err := w.st.Bridge(name)
	if err != nil {
		return api.Withdrawals{}, err
	}
	open, err := w.st.Withdrawals(name, q.After, q.Limit)
	var out api.Withdrawals
	for i := range open {
		x := api.Withdrawal{
			ID: open[i].ID, Payout: open[i].Payout, Account: open[i].Account.String(), Asset: open[i].Asset,
			Amount: open[i].Amount.String(),
		}
		if order, ok := w.st.PaymentCall(b, &open[i], w.processor); ok {
			x.Order = &api.Order{Data: contract.EncodeWithdraw(order)}
		}
		out.Withdrawals = append(out.Withdrawals, x)
	}
	return out, err
}

// account sends transactions signed with one key.
type account struct {
	w   *testEnv
	key client.PrivateKey
}

func (a account) Send(_ context.Context, messages ...json.RawMessage) (api.Receipt, error) {
	a.w.submitted++
	id, err := client.AccountOf(a.key)
	a.w.check(err)
	local, err := a.w.st.Account(chain.PublicKey(id))
	if err != nil {
		return api.Receipt{}, err
	}
	raw, err := client.Build(client.Chain{ID: testChain}, a.key, local.Nonce, 0, messages...)
	if err != nil {
		return api.Receipt{}, err
	}
	tx, err := a.w.ex.Parse(raw)
	if err != nil {
		return api.Receipt{}, err
	}
	b, next, results, err := a.w.ex.Build(a.w.st.State, statemachine.BuildSpec{Proposer: "a", Term: 1},
		[]*statemachine.Tx{tx})
	switch {
	case err != nil:
		return api.Receipt{}, err
	case results[0].Err != nil:
		return api.Receipt{}, apierror.Rejected(results[0].Err.Message)
	}
	a.w.setState(next, nil)
	return api.Receipt{Hash: raw.Hash(), Height: b.Header.Height}, nil
}

func (w *testEnv) must(key *ethkey.PrivateKey, message any) {
	w.Helper()
	if err := submitMessage(w.Context(), account{w, key}, message); err != nil {
		w.Fatal(err)
	}
}

// role returns the loop of a role as if its process had just started, with nothing cached in its contract client.
func (w *testEnv) role(role string, key *ethkey.PrivateKey) *roleLoop {
	w.Helper()
	return w.roles(role, key).loops[0]
}

func (w *testEnv) roles(role string, key *ethkey.PrivateKey) *Roles {
	w.Helper()
	cfg := Config{Chain: w, Withdrawals: w, Logger: zerolog.Nop()}
	var payer *ethkey.PrivateKey
	switch role {
	case "listener":
		cfg.Listener = &Voter{key, account{w, key}}
	case "approver":
		cfg.Approver = &Voter{key, account{w, key}}
	default:
		a := key.Address()
		cfg.Submitter, payer = &a, key
	}
	for i := range ledger.Bridges(w.genesis) {
		b := &ledger.Bridges(w.genesis)[i]
		cfg.Links = append(cfg.Links, Link{
			Name: b.Name, Poll: time.Second, External: w.clientOf(b.Contract, payer),
		})
		if w.changeLink != nil {
			w.changeLink(&cfg.Links[i])
		}
	}
	return New(cfg)
}

// step runs one step of a role.
func (w *testEnv) step(l *roleLoop) error {
	_, err := l.runOnce(w.Context(), w.st.State)
	return err
}

func (w *testEnv) balance(of *ethkey.PrivateKey, asset string) string {
	w.Helper()
	a, err := w.st.Account(chain.EVMAccount(of.Address()))
	if err != nil {
		w.Fatal(err)
	}
	return a.Balances[asset]
}

func (w *testEnv) deposit(token ethsig.Address, amount uint64) {
	w.Helper()
	var err error
	w.mining(func() {
		_, err = w.client(devchain.Key(0)).Deposit(w.Context(), chain.EVMAccount(w.user.Address()), token,
			chain.NewAmount(amount))
	})
	if err != nil {
		w.Fatal(err)
	}
	w.mine()
}

func (w *testEnv) bridge() *ledger.Bridge {
	w.Helper()
	b, err := w.st.Bridge(testBridge)
	if err != nil {
		w.Fatal(err)
	}
	return b
}

func (w *testEnv) open() int {
	w.Helper()
	list, err := w.st.Withdrawals(testBridge, 0, 1000)
	if err != nil {
		w.Fatal(err)
	}
	return len(list)
}

func (w *testEnv) withdraw(to ethsig.Address, asset string, amount uint64) {
	w.Helper()
	w.must(w.user, ledger.WithdrawMessage{Bridge: testBridge, To: to, Asset: asset, Amount: chain.NewAmount(amount)})
}

// held returns owner's balance of token on the external chain.
func (w *testEnv) held(token, owner ethsig.Address) string {
	w.Helper()
	a, err := w.client(nil).Balance(w.Context(), token, owner)
	if err != nil {
		w.Fatal(err)
	}
	return a.String()
}

// settle repeatedly runs one step of every role, each time as a new process, until all withdrawals are closed and all
// events have been executed.
func (w *testEnv) settle(approvers ...*ethkey.PrivateKey) {
	w.Helper()
	for range 30 {
		for _, k := range w.listeners {
			w.try(w.role("listener", k))
		}
		for _, k := range approvers {
			w.try(w.role("approver", k))
		}
		w.try(w.role("submitter", devchain.Key(3)))
		w.mine()
		h, err := w.clientOf(w.bridge().Contract, nil).Holdings(w.Context(), nil)
		if err != nil {
			w.Fatal(err)
		}
		if w.open() == 0 && h.Events == w.bridge().Events {
			return
		}
	}
	w.Fatalf("%d withdrawals are open, %d events executed", w.open(), w.bridge().Events)
}

// try runs one step of a role, which may have nothing to do. It fails the test on any error other than
// evm.ErrEarlierRun.
func (w *testEnv) try(l *roleLoop) {
	w.Helper()
	if err := w.step(l); err != nil && !errors.Is(err, evm.ErrEarlierRun) {
		w.Fatalf("%s: %v", l.role, err)
	}
}

// payout returns the payout ID of an open withdrawal, or an ID that no order has if the withdrawal is not open.
func (w *testEnv) payout(id uint64) block.Hash {
	w.Helper()
	open, err := w.st.Withdrawal(testBridge, id)
	w.check(err)
	if open == nil {
		return block.Hash(contract.Uint(id))
	}
	return open.Payout
}
