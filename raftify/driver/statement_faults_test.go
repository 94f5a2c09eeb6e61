//go:build faults

package driver

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// TestFalseClaims_Mutation: if claims count without evidence, two datagrams stop a cluster.
func TestFalseClaims_Mutation(t *testing.T) {
	if err := falseClaims(t, func(c *core.Core) { c.Break(core.FaultAnyClaim) }); !errors.Is(err, ErrStaleDir) {
		t.Errorf("the node did not give up its directory: %v", err)
	}
}
