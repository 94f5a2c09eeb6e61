//go:build faults

package bridge

import (
	"testing"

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

// Without the second group, the listeners undo a true deposit.
func TestResolveNeedsTwoGroups_Mutation(t *testing.T) {
	w := newWorld(t)
	w.ex.Break(ledger.FaultOneGroupResolves)
	w.depositFor(0, w.user, 100)
	w.settle(w.approvers...)
	m := w.audit().Resolution(accountOf(w.user), nil)
	m.Keep--
	for _, k := range w.listeners[:quorum] {
		w.must(k, m)
	}
	if got := w.balance(w.user, "ETH"); got != "" {
		t.Errorf("the user has %s without the rule", got)
	}
}

// Without debts, a deposit that a fork has moved counts twice.
func TestResolveMovedDeposit_Mutation(t *testing.T) {
	w := newWorld(t)
	w.ex.Break(ledger.FaultNoDebt)
	w.forkAfterSpending(testKey(t, 70), false)
	w.resolve(testKey(t, 72))
	w.settle(w.approvers...)
	if got := w.balance(w.user, "ETH"); got != "100" {
		t.Errorf("the user has %s without the rule", got)
	}
}

// If approvers do not compare the history of the new contract, they sign for a credit invented before the move.
func TestInventedMove_Mutation(t *testing.T) {
	w := newWorld(t)
	w.inventMove(testKey(t, 70))
	follow := w.changeLink
	w.changeLink = func(l *Link) {
		follow(l)
		l.faults = faults{FaultAnyHistory}
	}
	l := w.role("approver", w.approvers[0])
	w.check(l.follow(t.Context(), w.bridge()))
	l.checked = true
	w.try(l)
	if open, err := w.st.Withdrawal(testBridge, 1); err != nil || len(open.Approvals) != 1 {
		t.Errorf("without the rule: %+v, %v", open, err)
	}
}

// Without each of the three rules, the processor and the listeners take the funds of a user at once.
func TestResolveNeedsTheApprovers_Mutation(t *testing.T) {
	w := newLimitedWorld(t)
	w.ex.Break(ledger.FaultResolveWithoutApprovers)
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

// If a watcher follows the chain's moves, hacked processors and listeners announce keys without an alarm.
func TestWatcherStaysWithTheFunds_Mutation(t *testing.T) {
	w := newLimitedWorld(t)
	w.followState()
	follow := w.changeLink
	w.changeLink = func(l *Link) {
		follow(l)
		l.faults = faults{FaultAnyMove}
	}
	if got := w.announceBehindADecoy(); len(got) == 0 || got["bridge_new_keys_seconds"] != 0 {
		t.Errorf("without the rule: %v", got)
	}
}
