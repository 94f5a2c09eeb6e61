//go:build faults

package ledger

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

// Without each rule, the random run of a bridge breaks, and the check names the rule.
func TestMutationBridge(t *testing.T) {
	for rule, want := range map[Fault]string{
		FaultSkipEvents: "B2: ", FaultOneListener: "B3: ", FaultRepeatedVote: "B3: ", FaultReturnPaid: "B4: ",
		FaultOneGroup: "B5: ",
	} {
		var err error
		for seed := uint64(0); seed < 5 && err == nil; seed++ {
			w := newBridgeWorld(t, seed, func(e *chain.Executor) { e.Break(rule) })
			err = w.run(250)
		}
		if err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: %v, want %s", rule, err, want)
		}
	}

	e := newExecutor(t, plainGenesis())
	raw := newEVMWallet(1).send(t, 0, json.RawMessage(transferJSON(feeAccount, "1")))
	if _, err := e.Parse(raw); err == nil {
		t.Errorf("%s: a wallet's signature is valid without a bridge", chain.FaultWallets)
	}
	e.Break(chain.FaultWallets)
	if _, err := e.Parse(raw); err != nil {
		t.Errorf("%s: refused without the rule: %v", chain.FaultWallets, err)
	}
}

func TestMutationBridgeGuard(t *testing.T) {
	for _, test := range []struct {
		rule     Fault
		scenario func(*guarded)
		want     string
	}{
		{FaultWithdrawInPause, (*guarded).pauses, "a group: "},
		{FaultPauseAgain, (*guarded).pauses, "the same group again: "},
		{FaultKeysAtOnce, (*guarded).delayedKeys, "they wait"},
		{FaultFeeStays, (*guarded).fees, "the payer has the old and the new fee"},
		{FaultAnyFee, (*guarded).fees, "a user who expects the old fee: "},
	} {
		b := newGuarded(t)
		b.e.Break(test.rule)
		if test.scenario(b); len(b.wrong) == 0 || b.wrong[0] != test.want {
			t.Errorf("%s: %q, want %q first", test.rule, b.wrong, test.want)
		}
	}
}
