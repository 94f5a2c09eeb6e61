package roles

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

func accountOf(k *ethkey.PrivateKey) chain.PublicKey { return chain.EVMAccount(k.Address()) }

func (w *testEnv) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

// audited implements [AuditedNode] for a testEnv.
type audited struct{ *reader }

func (a audited) Bridges(ctx context.Context) (api.Bridges, error) {
	return a.reader.Bridges(ctx, true)
}

func (a audited) Payout(ctx context.Context, name string, id block.Hash) (api.Withdrawal, error) {
	return a.reader.Payout(ctx, name, id, true)
}

func (w *testEnv) audit() *Audit {
	w.Helper()
	node := audited{&reader{node: w, payments: &paymentSigner{PrivateKey: w.processor}}}
	a, err := NewAudit(w.Context(), node, testBridge, w.client(nil))
	w.check(err)
	return a
}

// call submits a transaction to the external chain's mempool.
func (w *testEnv) call(key *ethkey.PrivateKey, to *ethsig.Address, wei uint64, data []byte) {
	w.Helper()
	rpc := func(result any, method string, params ...any) {
		body, err := json.Marshal(map[string]any{"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
		w.check(err)
		resp := httptest.NewRecorder()
		w.external.ServeHTTP(resp,
			httptest.NewRequestWithContext(w.Context(), http.MethodPost, "/", bytes.NewReader(body)))
		w.check(json.Unmarshal(resp.Body.Bytes(), &struct{ Result any }{result}))
	}
	var nonce ethwire.Quantity
	rpc(&nonce, "eth_getTransactionCount", key.Address(), "pending")
	tx := ethwire.Tx{
		ChainID: devchain.ChainID, Nonce: uint64(nonce), To: to, Value: new(big.Int).SetUint64(wei), Data: data,
	}
	raw, _ := tx.Sign(key)
	rpc(new(ethwire.Hash), "eth_sendRawTransaction", ethwire.Data(raw))
}

// depositFor deposits Ether from the devchain's funded key n to the account of to, and mines until the deposit is
// final.
func (w *testEnv) depositFor(n int, to *ethkey.PrivateKey, amount uint64) {
	w.Helper()
	w.call(devchain.Key(n), &w.bridge().Contract, amount,
		contract.EncodeDeposit(accountOf(to), ethsig.Address{}, chain.NewAmount(amount)))
	w.mine()
}

func (w *testEnv) transfer(from, to *ethkey.PrivateKey, amount uint64) error {
	_, err := account{w, from}.Send(w.Context(),
		fmt.Appendf(nil, `{"type":"transfer","to":"%s","asset":"ETH","amount":"%d"}`, accountOf(to), amount))
	return err
}

// groupKeys returns the keys of a quorum of each signer group.
func (w *testEnv) groupKeys() [][]*ethkey.PrivateKey {
	return [][]*ethkey.PrivateKey{w.listeners[:quorum], w.approvers[:quorum], {w.processor}}
}

// vote returns a resolution vote that drops the events that the contract did not emit, and burns the given amounts.
func (w *testEnv) vote(burn ...ledger.Burn) ledger.ResolveMessage {
	w.Helper()
	b := w.bridge()
	m := ledger.ResolveMessage{Bridge: testBridge, Resolutions: b.Resolutions, Burn: burn}
	c := w.client(nil)
	for id := b.Events; id > 0; id-- {
		local, err := w.st.ProgressAfter(testBridge, id)
		w.check(err)
		history, err := c.History(w.Context(), id, b.Start)
		w.check(err)
		if history.Hash == local.History {
			if m.From > 0 {
				m.History = local.History
			}
			break
		}
		m.From = id
	}
	return m
}

// resolve makes all three groups cast the same [testEnv.vote], which passes the resolution.
func (w *testEnv) resolve(burn ...ledger.Burn) {
	w.Helper()
	m := w.vote(burn...)
	for _, k := range slices.Concat(w.groupKeys()...) {
		w.must(k, m)
	}
}

// listen runs one step of each listener, so that they attest to the contract's final events.
func (w *testEnv) listen() {
	w.Helper()
	for _, k := range w.listeners {
		w.try(w.role("listener", k))
	}
}

func ethOf(of *ethkey.PrivateKey, amount uint64) ledger.Burn {
	return ledger.Burn{Account: accountOf(of), Asset: "ETH", Amount: chain.NewAmount(amount)}
}

func ethIn(withdrawal, amount uint64) ledger.Burn {
	return ledger.Burn{Withdrawal: withdrawal, Asset: "ETH", Amount: chain.NewAmount(amount)}
}

func (w *testEnv) guardState() evm.GuardState {
	w.Helper()
	g, err := w.clientOf(w.bridge().Contract, nil).GuardState(w.Context())
	w.check(err)
	return g
}

// lie makes a quorum of listeners attest to e as the next event.
func (w *testEnv) lie(e ledger.Event) {
	w.Helper()
	e.ID = w.bridge().Events + 1
	e.At = w.bridge().At
	for _, k := range w.listeners[:quorum] {
		w.must(k, ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{e}})
	}
}

func (w *testEnv) inventFor(to *ethkey.PrivateKey, amount uint64) {
	w.Helper()
	w.lie(ledger.Event{Kind: ledger.KindDeposit, Account: accountOf(to), Amount: chain.NewAmount(amount)})
}

func (w *testEnv) head() uint64 {
	w.Helper()
	h, err := w.client(nil).Holdings(w.Context(), nil)
	w.check(err)
	return h.Block
}

func (w *testEnv) wantBalances(want map[*ethkey.PrivateKey]string) {
	w.Helper()
	for k, amount := range want {
		if got := w.balance(k, "ETH"); got != amount {
			w.Errorf("%s has %q, want %q", k.Address(), got, amount)
		}
	}
}

func (w *testEnv) wantExact() {
	w.Helper()
	if a := w.audit(); a.Assets[0].Surplus != "0" || w.bridge().Stopped() {
		w.Errorf("%+v, %+v", a, w.bridge().Progress)
	}
}

func ethWithdrawal(of *ethkey.PrivateKey, amount uint64) ledger.WithdrawMessage {
	return ledger.WithdrawMessage{Bridge: testBridge, To: of.Address(), Asset: "ETH", Amount: chain.NewAmount(amount)}
}

// spendInventedCredit fabricates a deposit of 1000 for an attacker, who withdraws 90 and transfers 500 to an
// accomplice. The groups then vote to drop the event. It returns the amount that the attacker has received on the
// external chain after all roles have run.
func (w *testEnv) spendInventedCredit(attacker, helper *ethkey.PrivateKey) string {
	w.Helper()
	w.depositFor(0, w.user, 100)
	w.settle()
	w.inventFor(attacker, 1000)
	w.must(attacker, ethWithdrawal(attacker, 90))
	w.check(w.transfer(attacker, helper, 500))
	w.depositFor(0, w.user, 7)
	w.resolve()
	w.listen()
	w.submit()
	return w.held(ethsig.Address{}, attacker.Address())
}

// A fabricated deposit cannot be withdrawn before it is burned, no matter where it has been moved. No other user loses
// funds.
func TestResolveInventedDeposit(t *testing.T) {
	w := newEnv(t)
	attacker, helper := testKey(t, 70), testKey(t, 71)
	if got := w.spendInventedCredit(attacker, helper); got != "0" || w.audit().Assets[0].Surplus != "-1000" {
		t.Fatalf("the thief has %s: %+v", got, w.audit())
	}
	w.resolve(ethOf(attacker, 410), ethOf(helper, 500))
	if w.submit(); !w.bridge().Stopped() {
		t.Error("the bridge pays while a withdrawal has a part of the credit")
	}
	w.resolve(ethIn(1, 90))
	w.settle(w.approvers...)
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "107", attacker: "", helper: ""})
	w.wantExact()
	if got := w.held(ethsig.Address{}, attacker.Address()); got != "0" {
		t.Errorf("the thief has %s", got)
	}
}

// forkAfterSpending makes the user deposit 100 and pay 60 to shop. A reorg of the external chain then removes the
// deposit if forget is set, or otherwise moves it to another block.
func (w *testEnv) forkAfterSpending(shop *ethkey.PrivateKey, forget bool) {
	w.Helper()
	w.mine()
	before := w.head()
	w.depositFor(0, w.user, 100)
	w.settle(w.approvers...)
	w.check(w.transfer(w.user, shop, 60))
	w.external.Reorg(w.head()-before, forget)
	w.mine()
}

// After a reorg removes a deposit, the voters can leave the shop's balance intact, and cover that part of the shortfall
// with a deposit of their own.
func TestResolveLostDeposit(t *testing.T) {
	w := newEnv(t)
	shop, fund := testKey(t, 70), testKey(t, 72)
	w.forkAfterSpending(shop, true)
	w.resolve(ethOf(w.user, 40))
	if got := w.bridge().Shortfalls[0]; got != chain.NewAmount(60) {
		t.Fatalf("the shortfall is %s", got)
	}
	w.depositFor(1, fund, 65)
	w.listen()
	w.resolve(ethOf(fund, 65))
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: "", shop: "60", fund: "5"})
	w.wantExact()
}

// A reorg that preserves the order of the events does not cause a divergence.
func TestForkWithTheSameEvents(t *testing.T) {
	w := newEnv(t)
	w.forkAfterSpending(testKey(t, 70), false)
	w.wantExact()
}

// swapAWithdrawal makes malicious listeners falsely report a user's withdrawal as paid, and fabricate a deposit of the
// same amount for an attacker. The groups then drop both events and burn the attacker's balance. It returns the amount
// that the user receives on the external chain.
func (w *testEnv) swapAWithdrawal(attacker *ethkey.PrivateKey) string {
	w.Helper()
	w.depositFor(0, w.user, 100)
	w.settle()
	w.must(w.user, ethWithdrawal(w.user, 30))
	w.lie(ledger.Event{
		Kind: ledger.KindDone, Payout: w.payout(1), Paid: true, To: w.user.Address(), Amount: chain.NewAmount(30),
		Gross: chain.NewAmount(30),
	})
	w.inventFor(attacker, 30)
	w.resolve(ethOf(attacker, 30))
	w.settle(w.approvers...)
	return w.held(ethsig.Address{}, w.user.Address())
}

func TestResolveInventedPayment(t *testing.T) {
	w := newEnv(t)
	attacker := testKey(t, 70)
	if got := w.swapAWithdrawal(attacker); got != "30" {
		t.Errorf("the user has received %s", got)
	}
	w.wantBalances(map[*ethkey.PrivateKey]string{attacker: ""})
	w.wantExact()
}

// Two groups cannot pass a resolution, and votes for different resolutions are not added together.
func TestResolveNeedsAllGroups(t *testing.T) {
	w := newEnv(t)
	w.settle()
	w.inventFor(w.user, 5)
	for honest := range 3 {
		for i, group := range w.groupKeys() {
			m := w.vote(ethOf(w.user, uint64(1+honest)))
			if i == honest {
				m.Burn = nil
			}
			for _, k := range group {
				w.must(k, m)
			}
		}
		if w.bridge().Resolutions != 0 {
			t.Fatalf("resolved without group %d", honest)
		}
	}
}

// A shortfall on one bridge does not affect another bridge.
func TestShortfallOfAnotherBridge(t *testing.T) {
	w := newEnv(t, ledger.Config{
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
	for _, k := range slices.Concat(w.groupKeys()...) {
		w.must(k, ledger.ResolveMessage{Bridge: "base", From: 1})
	}
	w.must(w.user, ethWithdrawal(w.user, 90))
	w.settle(w.approvers...)
	base, err := w.st.Bridge("base")
	if got := w.held(ethsig.Address{}, w.user.Address()); got != "90" || err != nil || !base.Stopped() {
		t.Errorf("the user has received %s: %+v, %v", got, base, err)
	}
}
