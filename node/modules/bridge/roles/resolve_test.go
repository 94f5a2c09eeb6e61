package roles

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// Malicious listeners keep attesting to events in external blocks that do not exist yet. A watcher reports a divergence
// as soon as its provider has final blocks that are more recent than the first of those events.
func TestEventsOfTheFutureDiverge(t *testing.T) {
	w := newEnv(t)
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
	w.external.AdvanceTime(time.Hour)
	w.mine()
	if err := lie(); !errors.Is(err, errDiverged) {
		t.Fatal(err)
	}
	w.resolve(ethOf(w.user, 15))
	w.check(w.step(l))
	w.wantExact()
}

// resolveFraudulently simulates compromised processors and listeners. They fabricate a deposit, move it to a second
// account, and vote for a resolution that burns the user's funds instead. The keys in more cast the same vote. If the
// resolution passes, the event histories match again, so the approvers would sign the attacker's next withdrawal. It
// returns the attacker's key.
func (w *testEnv) resolveFraudulently(more ...*ethkey.PrivateKey) *ethkey.PrivateKey {
	w.Helper()
	attacker, m := w.prepareFraudulentVote()
	for _, k := range slices.Concat(w.listeners[:quorum], []*ethkey.PrivateKey{w.processor}, more) {
		w.must(k, m)
	}
	return attacker
}

// prepareFraudulentVote gives the attacker a fabricated deposit by way of a second account. It returns the attacker's
// key, and a vote that charges the loss to the user.
func (w *testEnv) prepareFraudulentVote() (attacker *ethkey.PrivateKey, m ledger.ResolveMessage) {
	w.Helper()
	mule := testKey(w.T, 71)
	attacker = testKey(w.T, 70)
	w.inventFor(mule, 90)
	w.check(w.transfer(mule, attacker, 90))
	return attacker, w.vote(ethOf(w.user, 90))
}

// resolveWithAttackerApprovers is like resolveFraudulently, but first installs the attacker's own approvers on the
// baton chain only, which compromised processors can do without involving the contract. Afterwards it reinstates the
// honest approvers.
func (w *testEnv) resolveWithAttackerApprovers() (attacker *ethkey.PrivateKey) {
	w.Helper()
	local := []*ethkey.PrivateKey{testKey(w.T, 60), testKey(w.T, 61)}
	w.tellChain(w.withApprovers(local...))
	attacker = w.resolveFraudulently(local...)
	w.tellChain(w.withApprovers(w.approvers...))
	return attacker
}

// cashOut makes the attacker withdraw 90, asks the honest approvers to sign, and returns the amount that the contract
// pays out.
func (w *testEnv) cashOut(attacker *ethkey.PrivateKey) string {
	w.Helper()
	w.must(attacker, ethWithdrawal(attacker, 90))
	for _, k := range w.approvers {
		l := w.role("approver", k)
		l.checked = true // as if it had been running since before the attack
		_ = w.step(l)    // it may refuse to sign
	}
	open, err := w.st.Withdrawals(testBridge, 0, 1)
	w.check(err)
	for i := range open {
		if order, ok := w.st.PaymentCall(w.bridge(), &open[i], w.processor); ok {
			w.call(devchain.Key(1), &w.bridge().Contract, 0, contract.EncodeWithdraw(order))
		}
	}
	w.mine()
	return w.held(ethsig.Address{}, attacker.Address())
}

func TestResolveNeedsTheApprovers(t *testing.T) {
	w := newLimitedEnv(t)
	if got := w.cashOut(w.resolveFraudulently()); got != "0" || w.bridge().Resolutions != 0 {
		t.Errorf("the thief has %s after %d resolutions", got, w.bridge().Resolutions)
	}
	w = newLimitedEnv(t)
	if got := w.cashOut(w.resolveWithAttackerApprovers()); got != "0" || !w.bridge().Stopped() {
		t.Errorf("with approvers of the thief: the thief has %s, %+v", got, w.bridge().Progress)
	}
}

// Newly installed keys can resolve a divergence. The bridge resumes once the event history shows that the contract has
// installed those keys.
func TestResolveWithNewKeys(t *testing.T) {
	w := newLimitedEnv(t)
	w.inventFor(w.user, 5)
	w.approvers = []*ethkey.PrivateKey{testKey(t, 60), testKey(t, 61)}
	w.install(w.withApprovers(w.approvers...))
	if w.resolve(ethOf(w.user, 5)); !w.bridge().Stopped() {
		t.Error("the bridge continues before the event of the keys")
	}
	w.settle()
	w.wantExact()
}

// A withdrawal can be larger than any single deposit. A resolution must still be able to burn it, because nothing else
// could cover a shortfall of that size.
func TestResolveHugeWithdrawal(t *testing.T) {
	w := newEnv(t)
	w.settle(w.approvers...)
	attacker := testKey(t, 70)
	half := chain.AmountFromBytes32([32]byte{8: 0x80}) // 2^191
	for range 2 {
		w.lie(ledger.Event{Kind: ledger.KindDeposit, Account: accountOf(attacker), Amount: half})
	}
	m := ethWithdrawal(attacker, 0)
	m.Amount, _ = half.Add(half)
	w.must(attacker, m)
	w.resolve(ledger.Burn{Withdrawal: 1, Asset: "ETH", Amount: m.Amount})
	w.settle(w.approvers...)
	w.wantExact()
}

// A resolution can roll the event history back to a point before a token was added.
func TestResolveBeforeAToken(t *testing.T) {
	w := newEnv(t)
	w.settle()
	w.inventFor(w.user, 5)
	gold := ledger.Asset{Asset: "GOLD", Token: ethsig.Address{0x60}, MinWithdraw: chain.NewAmount(1)}
	m := w.rotation(w.current())
	m.Bridges[0].Assets = append(m.Bridges[0].Assets, gold)
	w.install(m)
	w.lie(ledger.Event{
		Kind: ledger.KindDeposit, Account: accountOf(w.user), Token: gold.Token, Amount: gold.MinWithdraw,
	})
	w.resolve(ethOf(w.user, 5))
	if w.settle(); w.bridge().Shortfalls[2] != gold.MinWithdraw {
		t.Errorf("%+v", w.bridge())
	}
}
