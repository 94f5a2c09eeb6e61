//go:build faults

package evm_test

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
)

// Without the comparison, the first provider decides what the contract holds.
func TestProvidersMustAgree_Mutation(t *testing.T) {
	c := newWorld(t).liars()[0]
	c.Break(evm.FaultFirstProvider)
	if h, err := c.Holdings(t.Context(), []ethsig.Address{{}}); err != nil || h.Amounts[ethsig.Address{}].IsZero() {
		t.Errorf("without the rule: %+v, %v", h, err)
	}
}
