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
			n := l.countElections(sustainLoss)
			l.t.Logf("%d elections", n)
			if n <= maxLossElections {
				l.t.Error("too few elections, so the scenario cannot tell one connection from several")
			}
		})
	})
}
