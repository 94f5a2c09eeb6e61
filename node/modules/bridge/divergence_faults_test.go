//go:build faults

package bridge

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// If approvers sign during a shortfall, an invented credit leaves as soon as the histories agree again.
func TestResolveInventedDeposit_Mutation(t *testing.T) {
	w := newWorld(t)
	w.changeLink = func(l *Link) { l.faults = faults{FaultPayInShortfall} }
	if got := w.spendInventedCredit(testKey(t, 70), testKey(t, 71)); got != "90" {
		t.Errorf("the thief has %s without the rule", got)
	}
}

// If a dropped payment stays paid, lying listeners get the amount of a user's withdrawal.
func TestResolveInventedPayment_Mutation(t *testing.T) {
	w := newWorld(t)
	w.ex.Break(ledger.FaultPaidStays)
	thief := testKey(t, 70)
	if got := w.swapAWithdrawal(thief); got != "0" || w.balance(thief, "ETH") != "30" {
		t.Errorf("without the rule the user has received %s, and the thief has %s", got, w.balance(thief, "ETH"))
	}
}

// Without the third group, stolen keys burn a true deposit.
func TestResolveNeedsAllGroups_Mutation(t *testing.T) {
	w := newWorld(t)
	w.ex.Break(ledger.FaultTwoGroupsResolve)
	w.depositFor(0, w.user, 100)
	w.settle(w.approvers...)
	m := w.vote(ethOf(w.user, 100))
	m.From = 1
	for _, k := range append(w.approvers[:quorum:quorum], w.processor) {
		w.must(k, m)
	}
	if got := w.balance(w.user, "ETH"); got != "" {
		t.Errorf("the user has %s without the rule", got)
	}
}

// Without the bound, a small loss is a reason to burn everything.
func TestListBurnsOnlyTheShortfall_Mutation(t *testing.T) {
	w := newLimitedWorld(t)
	w.ex.Break(ledger.FaultBurnMore)
	w.burnAllForALoss()
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: ""})
}

// Without the marks a withdrawal stays open for ever.
func TestUnorderedPayment_Mutation(t *testing.T) {
	w := newLimitedWorld(t)
	w.ex.Break(ledger.FaultUsedNumber)
	w.burnAllForALoss()
	w.must(w.user, ethWithdrawal(w.user, 10))
	if w.submit(); w.held(ethsig.Address{}, w.user.Address()) != "0" {
		t.Error("the withdrawal is paid without the rule")
	}
}

// Without each of the three rules, the processor and the listeners take the funds of a user at once.
func TestResolveNeedsTheApprovers_Mutation(t *testing.T) {
	w := newLimitedWorld(t)
	w.ex.Break(ledger.FaultTwoGroupsResolve)
	if got := w.loot(w.burgle()); got != "90" {
		t.Errorf("without the approvers, the thief has %s", got)
	}
	w = newLimitedWorld(t)
	w.ex.Break(ledger.FaultResolveWithAnyKeys)
	if got := w.loot(w.burgleWithOwnApprovers()); got != "90" {
		t.Errorf("with approvers of the thief, the thief has %s", got)
	}
	w = newLimitedWorld(t)
	w.ex.Break(ledger.FaultResolveWithRetiredKeys)
	if got := w.loot(w.burgleWithRetiredApprovers()); got != "90" {
		t.Errorf("with retired approvers, the thief has %s", got)
	}
}
