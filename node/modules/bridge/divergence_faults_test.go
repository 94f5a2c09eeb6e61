//go:build faults

package bridge

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Without the stop, a thief moves an invented credit away before it is taken back.
func TestResolveInventedDeposit_Mutation(t *testing.T) {
	w := newWorld(t)
	w.ex.Break(ledger.FaultMovesWhileStopped)
	w.settle(w.approvers...)
	w.inventFor(w.user, 5)
	w.watch(w.approvers...)
	if err := w.transfer(w.user, w.processor, 5); err != nil || !w.bridge().Diverged {
		t.Errorf("without the rule: %v", err)
	}
}

// Without the third group, stolen keys undo a true deposit.
func TestResolveNeedsAllGroups_Mutation(t *testing.T) {
	w := newWorld(t)
	w.ex.Break(ledger.FaultTwoGroupsResolve)
	w.depositFor(0, w.user, 100)
	w.settle(w.approvers...)
	m := w.propose(w.user)[0]
	m.Keep--
	m.Take = ethOf(w.user, 100)
	for _, k := range append(w.approvers[:quorum:quorum], w.processor) {
		w.must(k, m)
	}
	if got := w.balance(w.user, "ETH"); got != "" {
		t.Errorf("the user has %s without the rule", got)
	}
}

// Without the bound, a small loss is a reason to take everything.
func TestListTakesOnlyTheLoss_Mutation(t *testing.T) {
	w := newLimitedWorld(t)
	w.ex.Break(ledger.FaultTakeMore)
	w.takeAllForALoss()
	w.wantBalances(map[*ethsig.PrivateKey]string{w.user: ""})
}

// Without the comparison a theft stops nothing, and without the marks a withdrawal stays open for ever.
func TestUnorderedPayment_Mutation(t *testing.T) {
	w := newLimitedWorld(t)
	w.ex.Break(ledger.FaultAnyPayment)
	w.steal(1, 50)
	if w.settle(); w.bridge().Stopped() {
		t.Error("the bridge stops without the rule")
	}
	w = newLimitedWorld(t)
	w.ex.Break(ledger.FaultUsedNumber)
	w.takeAllForALoss()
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
