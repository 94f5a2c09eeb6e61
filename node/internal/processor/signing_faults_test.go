//go:build faults

package processor

import (
	"testing"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// TestMutationSignsOnlyAfterTakeover shows that, with the rule disabled, a takeover deadlocks: the new leader's
// execution waits for signatures that only this leader could create.
func TestMutationSignsOnlyAfterTakeover(t *testing.T) {
	if takeOverUnsigned(t, func(n *Node) { n.Break(string(replication.FaultSignAfterTakeover)) }) {
		t.Error("the takeover is complete")
	}
}
