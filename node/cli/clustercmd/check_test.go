package clustercmd

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/internal/health"
)

// A node may stop if all voters share its problem. The summary must not blame the stop for the missing majority.
func TestStopSummaryWithSharedProblem(t *testing.T) {
	view := &api.Cluster{Node: "node1", Leader: "node1", Quorum: 2, ConfigVersion: 1}
	for _, id := range []string{"node1", "node2", "node3"} {
		var m api.ClusterMember
		m.ID, m.Voter, m.Alive = id, true, true
		m.Problems = []api.Problem{{Reason: api.ReasonCodeMissing}}
		view.Members = append(view.Members, m)
	}
	if err := health.CheckStop(view, "node2"); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	var cmd cobra.Command
	cmd.SetOut(&out)
	if err := printSafeAction(&cmd, view, "stop", "node2"); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, out.String(), "is safe to stop", "already lacks a healthy majority")
}
