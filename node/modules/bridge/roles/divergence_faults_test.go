//go:build faults

package roles

import (
	"testing"

	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// If approvers sign during a shortfall, a fabricated deposit can be withdrawn as soon as the event histories match
// again.
func TestResolveInventedDeposit_Mutation(t *testing.T) {
	w := newEnv(t)
	w.changeLink = func(l *Link) { l.faults = faults{FaultPayInShortfall} }
	if got := w.spendInventedCredit(testKey(t, 70), testKey(t, 71)); got != "90" {
		t.Errorf("the thief has %s without the rule", got)
	}
}

// If a withdrawal stays paid after its payment event is dropped, malicious listeners can steal the amount of a user's
// withdrawal.
func TestResolveInventedPayment_Mutation(t *testing.T) {
	w := newEnv(t)
	w.ex.Break(ledger.FaultPaidStays)
	attacker := testKey(t, 70)
	if got := w.swapAWithdrawal(attacker); got != "0" || w.balance(attacker, "ETH") != "30" {
		t.Errorf("without the rule the user has received %s, and the thief has %s", got, w.balance(attacker, "ETH"))
	}
}

// If two groups are enough for a resolution, an attacker with their keys can burn a genuine deposit.
func TestResolveNeedsAllGroups_Mutation(t *testing.T) {
	w := newEnv(t)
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

// If a resolution may burn more than the shortfall, a small loss can be used to burn a user's whole balance.
func TestListBurnsOnlyTheShortfall_Mutation(t *testing.T) {
	w := newLimitedEnv(t)
	w.ex.Break(ledger.FaultBurnMore)
	w.burnAllForALoss()
	w.wantBalances(map[*ethkey.PrivateKey]string{w.user: ""})
}

// If any one of these three rules is disabled, the processor and the listeners can immediately steal a user's funds.
func TestResolveNeedsTheApprovers_Mutation(t *testing.T) {
	w := newLimitedEnv(t)
	w.ex.Break(ledger.FaultTwoGroupsResolve)
	if got := w.cashOut(w.resolveFraudulently()); got != "90" {
		t.Errorf("without the approvers, the thief has %s", got)
	}
	w = newLimitedEnv(t)
	w.ex.Break(ledger.FaultResolveWithAnyKeys)
	if got := w.cashOut(w.resolveWithAttackerApprovers()); got != "90" {
		t.Errorf("with approvers of the thief, the thief has %s", got)
	}
	w = newLimitedEnv(t)
	w.ex.Break(ledger.FaultResolveWithRetiredKeys)
	if got := w.cashOut(w.resolveWithRetiredApprovers()); got != "90" {
		t.Errorf("with retired approvers, the thief has %s", got)
	}
}
