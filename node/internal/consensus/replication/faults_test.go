//go:build faults

package replication_test

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// Without U2, nodes whose binaries lack the code for a block refuse it, and the leader drops the block and steps down.
func TestNoCode_Mutation(t *testing.T) {
	for _, broken := range []bool{false, true} {
		w := &testCluster{t: t}
		all := ""
		for _, line := range []string{
			"cluster 3", "elect 1", "deliver", "switch after 1", "outdate 2", "outdate 3",
			"propose 1 1", "deliver", "propose 1 1", "deliver",
		} {
			all += w.Command(strings.Fields(line))
			if broken && line == "cluster 3" {
				w.node("2").ch.Break(replication.FaultNackNoCode)
				w.node("3").ch.Break(replication.FaultNackNoCode)
			}
		}
		if refused := strings.Contains(all, "Nack") && strings.Contains(all, "1 steps down"); refused != broken {
			t.Errorf("rule off: %v, the block is refused: %v\n%s", broken, refused, all)
		}
	}
}
