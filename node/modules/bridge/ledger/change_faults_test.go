//go:build faults

package ledger

import "testing"

// Without the reservation, the App creates an asset that the contract will be asked to pay.
func TestAddedAssetIsBacked_Mutation(t *testing.T) {
	b := newChangeTest(t)
	b.e.Break(FaultMintReserved)
	if refused := addGold(b) + mintGold(b); refused != "" {
		t.Errorf("without the rule: %q", refused)
	}
}
