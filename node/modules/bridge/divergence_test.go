package bridge

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math/big"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

func accountOf(k *ethsig.PrivateKey) chain.PublicKey { return chain.EVMAccount(k.Address()) }

func (w *world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

// BridgeCount and UnprovenState implement [AuditedNode].
func (w *world) BridgeCount(ctx context.Context, name string) (api.BridgeCount, error) {
	b, err := w.st.Bridge(name)
	w.check(err)
	return CountBridge(ctx, w.st, b)
}

func (w *world) UnprovenState(_ context.Context, key []byte) (client.StateEntry, error) {
	value, _, err := w.st.Map().Get(key)
	return client.StateEntry{Value: value}, err
}

// accounts implements [Accounts].
type accounts struct{ *world }

func (w accounts) Withdrawals(ctx context.Context, name string, q api.WithdrawalQuery) (api.Withdrawals, error) {
	return w.world.Withdrawals(ctx, name, q, false)
}

func (w accounts) Account(_ context.Context, key ed25519.PublicKey) (client.Account, error) {
	a, err := w.st.Account(chain.PublicKey(key))
	return client.Account{Balances: a.Balances}, err
}

func (w accounts) AppEvents(_ context.Context, from block.Height, _ client.AppFilter,
) iter.Seq2[*api.BlockEvents, error] {
	return func(yield func(*api.BlockEvents, error) bool) {
		out := &api.BlockEvents{Height: w.st.Height()}
		for h := from; h <= out.Height; h++ {
			events, kept := w.events[h]
			if !kept {
				yield(nil, api.NotFound("pruned"))
				return
			}
			for _, e := range cmp.Or(events, &block.Events{}).List {
				out.Events = append(out.Events, api.TxEvent{AppEvent: api.AppEvent{Type: e.Type, Fields: e.Fields}})
			}
		}
		yield(out, nil)
	}
}

func (w *world) audit() *Audit {
	w.Helper()
	finality := w.finality
	w.finality = "latest"
	c := w.clientOf(w.bridge().Contract, nil)
	w.finality = finality
	a, err := NewAudit(w.Context(), w, testBridge, c)
	w.check(err)
	return a
}

// call puts a transaction into the pool of the external chain.
func (w *world) call(key *ethsig.PrivateKey, to *ethsig.Address, wei uint64, data []byte) {
	w.Helper()
	rpc := func(result any, method string, params ...any) {
		body, err := json.Marshal(map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
		w.check(err)
		answer := httptest.NewRecorder()
		w.external.ServeHTTP(answer,
			httptest.NewRequestWithContext(w.Context(), http.MethodPost, "/", bytes.NewReader(body)))
		w.check(json.Unmarshal(answer.Body.Bytes(), &struct{ Result any }{result}))
	}
	var nonce ethwire.Quantity
	rpc(&nonce, "eth_getTransactionCount", key.Address(), "pending")
	tx := ethwire.Tx{
		ChainID: devchain.ChainID, Nonce: uint64(nonce), To: to, Value: new(big.Int).SetUint64(wei), Data: data,
	}
	raw, _ := tx.Sign(key)
	rpc(new(ethwire.Hash), "eth_sendRawTransaction", ethwire.Data(raw))
}

// depositFor deposits Ether with the funded key n, and makes it final.
func (w *world) depositFor(n int, to *ethsig.PrivateKey, amount uint64) {
	w.Helper()
	w.call(devchain.Key(n), &w.bridge().Contract, amount,
		contract.Deposit(accountOf(to), ethsig.Address{}, chain.NewAmount(amount)))
	w.mine()
}

func (w *world) transfer(from, to *ethsig.PrivateKey, amount uint64) error {
	_, err := account{w, from}.Send(w.Context(),
		fmt.Appendf(nil, `{"type":"transfer","to":"%s","asset":"ETH","amount":"%d"}`, accountOf(to), amount))
	return err
}

// watch has the disputer of each key do a step.
func (w *world) watch(keys ...*ethsig.PrivateKey) {
	w.Helper()
	for _, k := range keys {
		role := "approver"
		if slices.Contains(w.listeners, k) {
			role = "listener"
		}
		l := w.roles(role, k).loops[1]
		if err := w.step(l); !errors.Is(err, ErrDiverged) {
			w.check(err)
		}
	}
}

func (w *world) propose(loss *ethsig.PrivateKey) []ledger.ResolveMessage {
	w.Helper()
	votes, err := w.audit().Propose(w.Context(), accounts{w}, accountOf(loss))
	w.check(err)
	return votes
}

// groupKeys returns a quorum of each group.
func (w *world) groupKeys() [][]*ethsig.PrivateKey {
	return [][]*ethsig.PrivateKey{w.listeners[:quorum], w.approvers[:quorum], {w.processor}}
}

// decide has all groups vote.
func (w *world) decide(m ledger.ResolveMessage) {
	w.Helper()
	for _, k := range slices.Concat(w.groupKeys()...) {
		w.must(k, m)
	}
	w.watch(slices.Concat(w.listeners, w.approvers)...)
}

// resolve decides the votes of a proposal. The roles work between them.
func (w *world) resolve(loss *ethsig.PrivateKey) {
	w.Helper()
	for i, m := range w.propose(loss) {
		if i > 0 && !w.bridge().Diverged {
			w.settle(w.approvers...)
		}
		w.decide(m)
	}
}

func ethOf(of *ethsig.PrivateKey, amount uint64) []ledger.Holding {
	return []ledger.Holding{{Account: accountOf(of), Asset: "ETH", Amount: chain.NewAmount(amount)}}
}

func (w *world) guardState() evm.GuardState {
	w.Helper()
	g, err := w.clientOf(w.bridge().Contract, nil).GuardState(w.Context())
	w.check(err)
	return g
}

// lie has a quorum of listeners attest the next event.
func (w *world) lie(e ledger.Event) {
	w.Helper()
	e.ID = w.bridge().Events + 1
	e.At = w.bridge().At
	for _, k := range w.listeners[:quorum] {
		w.must(k, ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{e}})
	}
}

func (w *world) inventFor(to *ethsig.PrivateKey, amount uint64) {
	w.Helper()
	w.lie(ledger.Event{Kind: ledger.KindDeposit, Account: accountOf(to), Amount: chain.NewAmount(amount)})
}

func (w *world) head() uint64 {
	w.Helper()
	h, err := w.client(nil).Holdings(w.Context(), nil)
	w.check(err)
	return h.Block
}

func (w *world) wantBalances(want map[*ethsig.PrivateKey]string) {
	w.Helper()
	for k, amount := range want {
		if got := w.balance(k, "ETH"); got != amount {
			w.Errorf("%s has %q, want %q", k.Address(), got, amount)
		}
	}
}

func (w *world) wantExact() {
	w.Helper()
	if a := w.audit(); !a.Backed || a.Assets[0].Held != a.Assets[0].Accounts || w.bridge().Stopped() {
		w.Errorf("%+v, %+v", a, w.bridge().Divergence)
	}
}

func ethWithdrawal(of *ethsig.PrivateKey, amount uint64) ledger.WithdrawMessage {
	return ledger.WithdrawMessage{Bridge: testBridge, To: of.Address(), Asset: "ETH", Amount: chain.NewAmount(amount)}
}

// The credit of stolen listener keys is in the thief's account, in a withdrawal and with a helper. All of it is taken
// back, and nobody else loses anything.
func TestResolveInventedDeposit(t *testing.T) {
	w := newWorld(t)
	thief, helper, fund := testKey(t, 70), testKey(t, 71), testKey(t, 72)
	w.depositFor(0, w.user, 100)
	w.depositFor(0, fund, 20)
	w.settle(w.approvers...)
	w.inventFor(thief, 1000)
	w.must(thief, ethWithdrawal(thief, 90))
	w.check(w.transfer(thief, helper, 500))
	w.must(helper, ethWithdrawal(helper, 50))
	w.depositFor(0, w.user, 7)

	if w.watch(w.approvers[0], w.listeners[2]); w.bridge().Stopped() {
		t.Fatal("one of each group has stopped the bridge")
	}
	w.watch(w.approvers[1])
	for _, err := range []error{
		send(t.Context(), account{w, w.user}, ethWithdrawal(w.user, 1)), w.transfer(helper, thief, 1),
	} {
		if err == nil {
			t.Error("the asset moves during a divergence")
		}
	}
	w.watch(w.approvers[:quorum]...)
	w.try(w.role("submitter", devchain.Key(3)))
	w.mine()
	if g := w.guardState(); g.Pauses > 0 {
		t.Error("a group has used up its pause")
	}
	a := w.audit()
	if d := a.Divergence; a.Backed || d == nil || d.Common != 3 || len(d.OnChain) != 1 || len(d.OnContract) != 1 ||
		!slices.Equal(d.OnChain[0].Listeners, []ethsig.Address{w.listeners[0].Address(), w.listeners[1].Address()}) ||
		a.Assets[0].Missing != "1000" {
		t.Fatalf("%+v %+v", a, d)
	}

	w.resolve(fund)
	w.settle(w.approvers...)
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "107", fund: "20", thief: "", helper: ""})
	w.wantExact()
	if a, b := w.held(ethsig.Address{}, thief.Address()), w.held(ethsig.Address{}, helper.Address()); a+b != "00" {
		t.Errorf("the thief has %s, and the helper %s", a, b)
	}
}

// forkAfterSpending has the user spend 60 of a deposit of 100, which a fork then removes or moves.
func (w *world) forkAfterSpending(shop *ethsig.PrivateKey, forget bool) {
	w.Helper()
	w.mine()
	before := w.head()
	w.depositFor(0, w.user, 100)
	w.settle(w.approvers...)
	w.check(w.transfer(w.user, shop, 60))
	w.check(w.external.Reorg(w.head()-before, forget))
	w.mine()
	w.watch(w.listeners...)
}

// The voters spare the shop, and the loss account has too little.
// Nothing is paid until a deposit to it covers the rest.
func TestResolveLostDeposit(t *testing.T) {
	w := newWorld(t)
	shop, fund := testKey(t, 70), testKey(t, 72)
	w.depositFor(1, fund, 25)
	w.forkAfterSpending(shop, true)
	m := w.propose(fund)[0]
	m.Take = slices.Concat(ethOf(w.user, 40), ethOf(fund, 25))
	w.decide(m)
	if b := w.bridge(); b.Diverged || b.Missing["ETH"].String() != "35" || w.audit().Assets[0].Missing != "35" {
		t.Fatalf("%+v", b.Divergence)
	}
	if err := send(t.Context(), account{w, shop}, ethWithdrawal(shop, 10)); err == nil {
		t.Error("a withdrawal while the contract holds too little")
	}
	w.depositFor(1, fund, 40)
	w.settle(w.approvers...)
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "", shop: "60", fund: "5"})
	w.wantExact()
}

// A deposit that a fork moves behind another one counts once, and costs nobody anything.
func TestResolveMovedDeposit(t *testing.T) {
	w := newWorld(t)
	shop, fund := testKey(t, 70), testKey(t, 72)
	w.forkAfterSpending(shop, true)
	w.depositFor(1, fund, 25)
	w.depositFor(0, w.user, 100)
	w.resolve(fund)
	w.settle(w.approvers...)
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "40", shop: "60", fund: "25"})
	w.wantExact()
}

// A fork that keeps the order of the events is no divergence.
func TestForkWithTheSameEvents(t *testing.T) {
	w := newWorld(t)
	w.forkAfterSpending(testKey(t, 70), false)
	w.wantExact()
}

// Lying listeners report a payment that was never made. The withdrawal is open again, and is paid.
func TestResolveInventedPayment(t *testing.T) {
	w := newWorld(t)
	w.depositFor(0, w.user, 100)
	w.settle(w.approvers...)
	w.must(w.user, ethWithdrawal(w.user, 30))
	w.lie(ledger.Event{
		Kind: ledger.KindDone, Withdrawal: 1, Paid: true, To: w.user.Address(), Amount: chain.NewAmount(30),
	})
	w.watch(w.approvers...)
	w.resolve(testKey(t, 72))
	w.settle(w.approvers...)
	if got := w.held(ethsig.Address{}, w.user.Address()); got != "30" {
		t.Errorf("the user has received %s", got)
	}
	w.wantExact()
}

// Two groups decide nothing, votes for different things do not add up, and a vote is for one history.
func TestResolveNeedsAllGroups(t *testing.T) {
	w := newWorld(t)
	w.settle(w.approvers...)
	w.inventFor(w.user, 5)
	m := w.propose(w.user)[0]
	other := w.propose(w.processor)[0]
	for _, k := range slices.Concat(w.listeners, w.approvers) {
		w.must(k, m)
	}
	w.must(w.processor, other)
	if w.bridge().Resolutions != 0 {
		t.Fatal("resolved without the third group")
	}
	w.inventFor(w.user, 5)
	for key, want := range map[*ethsig.PrivateKey]string{w.user: "not a bridge signer", w.processor: "has changed"} {
		if err := send(t.Context(), account{w, key}, m); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// The stop of one bridge, or an outage of its provider, leaves the assets of another one alone.
func TestDivergenceOfAnotherBridge(t *testing.T) {
	w := newWorld(t, ledger.Config{
		Name: "base", ChainID: devchain.ChainID, Contract: ethsig.Address{7}, PayGas: 300_000,
		FeeAccount: chain.PublicKey{5},
		Assets:     []ledger.Asset{{Asset: "BASE", MinWithdraw: chain.NewAmount(1)}},
	})
	w.depositFor(0, w.user, 100)
	w.settle(w.approvers...)
	lie := ledger.Event{
		ID: 1, At: 1, Kind: ledger.KindDeposit, Account: accountOf(w.user), Amount: chain.NewAmount(90),
	}
	for i := range quorum {
		w.must(w.listeners[i], ledger.AttestMessage{Bridge: "base", Events: []ledger.Event{lie}})
	}
	for i := range quorum {
		w.must(w.approvers[i], ledger.DisputeMessage{Bridge: "base", Diverged: true})
	}
	sale := fmt.Appendf(nil, `{"type":"transfer","to":"%s","asset":"BASE","amount":"1"}`, accountOf(w.processor))
	if _, err := (account{w, w.user}).Send(t.Context(), sale); err == nil ||
		!strings.Contains(err.Error(), "divergence") {
		t.Errorf("a sale of the invented asset: %v", err)
	}
	w.must(w.user, ethWithdrawal(w.user, 90))
	w.settle(w.approvers...)
	if got := w.held(ethsig.Address{}, w.user.Address()); got != "90" {
		t.Errorf("the user has received %s", got)
	}
}

// An audit finds a balance that the supply does not have.
func TestAuditCountsAccounts(t *testing.T) {
	w := newWorld(t)
	w.depositFor(0, w.user, 100)
	w.settle(w.approvers...)
	w.forge(w.user, testKey(t, 66))
	if a := w.audit(); a.Backed || a.Assets[0].Supply != "100" || a.Assets[0].Missing != "100" {
		t.Errorf("%+v", a)
	}
}
