//go:build faults

package sim

import (
	"testing"

	"github.com/baton-ha/baton/raftify/driver"
)

// TestMutationOneConnection checks that sustained packet loss causes elections if nodes keep a single connection to
// each peer. The switch affects the whole process, so the lab, which is a parallel test, must run in a subtest.
func TestMutationOneConnection(t *testing.T) {
	driver.Break(driver.FaultOneConnection)
	t.Cleanup(func() { driver.Break() })
	t.Run("sustained loss", func(t *testing.T) {
		inLab(t, ms, nil, func(l *lab) {
			if l.countElections(sustainLoss) == 0 {
				l.t.Error("no election, so the scenario cannot tell one connection from several")
			}
		})
	})
}
