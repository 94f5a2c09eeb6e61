//go:build faults

package node

import (
	"testing"

	"github.com/baton-ha/baton/node/consensus/replication"
)

// With the rule off, the execution of a winner waits for signatures that only this winner could make.
func TestMutationSignsOnlyAfterTakeover(t *testing.T) {
	if takeOverUnsigned(t, func(n *Node) { n.Break(string(replication.FaultSignAfterTakeover)) }) {
		t.Error("the takeover is complete")
	}
}
