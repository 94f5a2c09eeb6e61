//go:build faults

package roles

import (
	"testing"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// If approvers do not compare the event histories, a fabricated deposit can be withdrawn, and is paid from other users'
// funds.
func TestInventedDepositsCannotLeave_Mutation(t *testing.T) {
	w := newEnv(t)
	attacker := w.invent()
	w.changeLink = func(l *Link) { l.faults = faults{FaultAnyHistory} }
	for _, k := range w.approvers[:quorum] {
		w.try(w.role("approver", k))
	}
	for range 3 {
		w.try(w.role("submitter", devchain.Key(3)))
		w.mine()
	}
	if held := w.held(ethsig.Address{}, attacker); held != "90" {
		t.Errorf("the thief has %s without the rule", held)
	}
}

// If confirming an earlier state were enough to approve all withdrawals, approvers would sign the withdrawal of a
// later, fabricated deposit.
func TestStricterFinality_Mutation(t *testing.T) {
	w := newEnv(t)
	w.changeLink = func(l *Link) { l.faults = faults{FaultUnconfirmed} }
	if _, invented := w.approveInATrickle(); invented != 1 {
		t.Errorf("%d approvals without the rule", invented)
	}
}

// If approvers sign on the basis of a state that another node computed, forged balances can be withdrawn.
func TestInventedStateIsNotApproved_Mutation(t *testing.T) {
	w := newEnv(t)
	w.changeLink = func(l *Link) { l.faults = faults{FaultAnyState} }
	if stolen := w.stealInSnapshot(); stolen != "90" {
		t.Errorf("the thief has %s without the rule", stolen)
	}
}
