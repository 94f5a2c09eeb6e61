//go:build faults

package driver

import (
	"errors"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// If stale-directory claims were accepted without evidence, two messages would be enough to stop a cluster.
func TestFalseClaims_Mutation(t *testing.T) {
	if err := falseClaims(t, func(c *core.Core) { c.Break(core.FaultAnyClaim) }); !errors.Is(err, ErrStaleDir) {
		t.Errorf("the node did not give up its directory: %v", err)
	}
}
