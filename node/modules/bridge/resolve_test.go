package bridge

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// The fee of an invented payment returns, and goes to the submitter that makes the real one.
func TestResolveTakesTheFeeBack(t *testing.T) {
	thief := testKey(t, 70)
	for name, payer := range map[string]ethsig.Address{"to a thief": thief.Address(), "to nobody": {}} {
		t.Run(name, func(t *testing.T) {
			w := newWorldWith(t, func(g *chain.Genesis) {
				ledger.Bridges(g)[0].Assets[0].MinWithdraw = chain.NewAmount(10)
				ledger.Bridges(g)[0].Assets[0].Fee = chain.NewAmount(4)
			})
			w.depositFor(0, w.user, 100)
			w.settle(w.approvers...)
			w.must(w.user, ethWithdrawal(w.user, 30))
			w.lie(ledger.Event{
				Kind: ledger.KindDone, Withdrawal: 1, Paid: true, Payer: payer,
				To: w.user.Address(), Amount: chain.NewAmount(26),
			})
			w.watch(w.approvers...)
			w.resolve(testKey(t, 72))
			w.settle(w.approvers...)
			w.wantBalances(map[*ethsig.PrivateKey]string{thief: "", devchain.Key(3): "4"})
			w.wantExact()
		})
	}
}

// Lying listeners keep their newest event in a block that does not exist yet. An approver disputes as soon as its
// provider has final blocks that are younger than the first of them.
func TestEventsOfTheFutureAreDisputed(t *testing.T) {
	w := newWorld(t)
	w.settle(w.approvers...)
	l := w.roles("approver", w.approvers[0]).loops[1]
	lie := func() error {
		e := ledger.Event{
			ID: w.bridge().Events + 1, At: w.head() + 5000, Kind: ledger.KindDeposit, Account: accountOf(w.user),
			Amount: chain.NewAmount(5),
		}
		for _, k := range w.listeners[:quorum] {
			w.must(k, ledger.AttestMessage{Bridge: testBridge, Events: []ledger.Event{e}})
		}
		return w.step(l)
	}
	w.check(errors.Join(lie(), lie())) // the provider may be behind
	w.external.Skip(time.Hour)
	w.mine()
	if err := lie(); !errors.Is(err, ErrDiverged) || len(w.bridge().Disputes) != 1 {
		t.Fatalf("%v, disputes of %v", err, w.bridge().Disputes)
	}
	w.resolve(testKey(t, 72))
	w.check(w.step(l))
	w.wantExact()
}

// While a further bridge waits for the delay, the first one credits deposits, and no other change is accepted.
func TestAddedBridgeDelaysNoOther(t *testing.T) {
	w := newLimitedWorld(t)
	base := ledger.Config{
		Name: "base", ChainID: devchain.ChainID, Contract: ethsig.Address{7}, PayGas: 300_000, Delay: 3600,
		FeeAccount: chain.PublicKey{5}, Assets: []ledger.Asset{{Asset: "BASE", MinWithdraw: chain.NewAmount(1)}},
	}
	w.check(w.change(&ledger.Change{New: base}))
	if w.change(&ledger.Change{Bridge: testBridge, Deposits: ledger.DepositsClosed}) == nil {
		t.Error("a change is accepted while another one waits")
	}
	w.submit()
	w.depositFor(0, w.user, 5)
	for _, k := range w.listeners {
		w.try(w.role("listener", k))
	}
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: "1005"})
	if got := w.watchAs("submitter", devchain.Key(3)); got["bridge_keys_differ"] != 0 {
		t.Errorf("the alarm about the keys: %v", got)
	}
}

// burgle has hacked processors and listeners invent a credit, move it to a second account, and vote to take it from the
// user instead. The histories are equal after that, so the approvers would sign the withdrawal that follows.
func (w *world) burgle(more ...*ethsig.PrivateKey) *ethsig.PrivateKey {
	w.Helper()
	thief, m := w.prepareBurglary()
	for _, k := range slices.Concat(w.listeners[:quorum], []*ethsig.PrivateKey{w.processor}, more) {
		w.must(k, m)
	}
	return thief
}

// prepareBurglary gives the thief an invented credit by way of a second account. It returns the vote that books the
// loss to the user.
func (w *world) prepareBurglary() (thief *ethsig.PrivateKey, m ledger.ResolveMessage) {
	w.Helper()
	mule := testKey(w.T, 71)
	thief = testKey(w.T, 70)
	w.inventFor(mule, 90)
	w.check(w.transfer(mule, thief, 90))
	m = w.propose(w.user)[0]
	m.Take = ethOf(w.user, 90)
	return thief, m
}

// burgleWithOwnApprovers is burgle with approvers that only the chain has: hacked processors need not wait for the
// delay, because they choose the time of the blocks. The honest approvers are back in office afterwards.
func (w *world) burgleWithOwnApprovers() (thief *ethsig.PrivateKey) {
	w.Helper()
	own := []*ethsig.PrivateKey{testKey(w.T, 60), testKey(w.T, 61)}
	w.rotate(own...)
	w.passDelay()
	thief = w.burgle(own...)
	w.rotate(w.approvers...)
	w.passDelay()
	return thief
}

// loot returns what the thief gets from the contract with the signatures of the honest approvers.
func (w *world) loot(thief *ethsig.PrivateKey) string {
	w.Helper()
	_ = send(w.Context(), account{w, thief}, ethWithdrawal(thief, 90)) // a stopped bridge rejects it
	for _, k := range w.approvers {
		_ = w.step(w.role("approver", k)) // it may refuse
	}
	open, err := w.st.Withdrawals(testBridge, 0, 1)
	w.check(err)
	for i := range open {
		if order, ok := w.st.PaymentCall(w.bridge(), &open[i], w.processor); ok {
			w.call(devchain.Key(1), &w.bridge().Contract, 0, contract.Withdraw(order))
		}
	}
	w.mine()
	return w.held(ethsig.Address{}, thief.Address())
}

func TestResolveNeedsTheApprovers(t *testing.T) {
	w := newLimitedWorld(t)
	if got := w.loot(w.burgle()); got != "0" || w.bridge().Resolutions != 0 {
		t.Errorf("the thief has %s after %d resolutions", got, w.bridge().Resolutions)
	}
	w = newLimitedWorld(t)
	if got := w.loot(w.burgleWithOwnApprovers()); got != "0" || !w.bridge().Stopped() {
		t.Errorf("with approvers of the thief: the thief has %s, %+v", got, w.bridge().Divergence)
	}
}

// New keys can resolve a divergence. The bridge continues when the contract has them.
func TestResolveWithNewKeys(t *testing.T) {
	w := newLimitedWorld(t)
	w.inventFor(w.user, 5)
	w.approvers = []*ethsig.PrivateKey{testKey(t, 60), testKey(t, 61)}
	w.rotate(w.approvers...)
	w.passDelay()
	w.resolve(testKey(t, 72))
	if w.settle(w.approvers...); !w.bridge().Stopped() {
		t.Error("the bridge continues while the keys wait in the contract")
	}
	w.external.Skip(time.Hour)
	w.mine()
	w.settle(w.approvers...)
	w.wantExact()
}

// Lying listeners report that the contract has the keys that wait, and two groups take these back. The resolution must
// not bring back the signed call for them.
func TestResolveKeepsATakeBack(t *testing.T) {
	w := newLimitedWorld(t)
	w.rotate(testKey(t, 60), testKey(t, 61))
	w.submit()
	w.lie(ledger.Event{Kind: ledger.KindConfigured, Version: 2})
	w.rotate(w.approvers...)
	w.watch(w.approvers...)
	w.resolve(testKey(t, 72))
	w.external.Skip(time.Hour)
	w.mine()
	w.submit()
	sets := w.st.Sets(w.bridge())
	if k, err := w.client(nil).Keys(t.Context()); err != nil || k.Version != 2 || k.Hash != sets.Hash() {
		t.Errorf("the contract has the keys %+v: %v", k, err)
	}
}

// A withdrawal may be larger than any deposit. If it is void, its amount must return all the same: nothing else can
// cover it.
func TestResolveHugeWithdrawal(t *testing.T) {
	w := newWorld(t)
	w.settle(w.approvers...)
	thief := testKey(t, 70)
	half := chain.AmountFromBytes32([32]byte{8: 0x80}) // 2^191
	for range 2 {
		w.lie(ledger.Event{Kind: ledger.KindDeposit, Account: accountOf(thief), Amount: half})
	}
	m := ethWithdrawal(thief, 0)
	m.Amount, _ = half.Add(half)
	w.must(thief, m)
	w.watch(w.approvers...)
	w.resolve(testKey(t, 72))
	w.settle(w.approvers...)
	w.wantExact()
}

// An added asset does not exist before its first deposit, and a divergence keeps that deposit out.
func TestResolveWithAnUnusedToken(t *testing.T) {
	w := newWorld(t)
	w.check(w.change(&ledger.Change{Bridge: testBridge, Assets: []ledger.Asset{
		{Asset: "GOLD", Token: ethsig.Address{0x60}, MinWithdraw: chain.NewAmount(1)},
	}}))
	w.settle(w.approvers...)
	w.inventFor(w.user, 5)
	w.watch(w.approvers...)
	m := ledger.ResolveMessage{
		Bridge: testBridge, History: w.bridge().History, Keep: w.bridge().Events - 1, LossAccount: accountOf(w.user),
		Events: w.bridge().Events, Take: ethOf(w.user, 5),
	}
	for _, k := range slices.Concat(w.groupKeys()...) {
		w.must(k, m)
	}
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: ""})
}

// The state keeps one vote for each present key, however often the keys are replaced.
func TestResolveVotesOfRetiredKeys(t *testing.T) {
	w := newWorld(t)
	w.inventFor(w.user, 5)
	m := w.propose(w.user)[0]
	w.must(w.approvers[0], m)
	fresh := []*ethsig.PrivateKey{testKey(t, 60), testKey(t, 61)}
	w.rotate(fresh...)
	w.must(fresh[0], m)
	if votes := w.bridge().Votes; len(votes) != 1 {
		t.Errorf("votes %v", votes)
	}
}
