//go:build faults

package bridge

import (
	"testing"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
)

// Without the comparison of the histories, a user reads "credited" and has nothing.
func TestDisplacedDepositIsNotCredited_Mutation(t *testing.T) {
	w := newWorld(t)
	w.invent()
	before := w.balance(w.user, "ETH")
	tx := w.depositTx()
	c := w.client(nil)
	c.Break(evm.FaultAnyCredit)
	d, err := c.TrackDeposit(t.Context(), w.described(), tx)
	if err != nil || d.State != api.DepositCredited || w.balance(w.user, "ETH") != before {
		t.Errorf("without the rule: %+v, %v", d, err)
	}
}
