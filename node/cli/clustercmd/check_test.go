package clustercmd

import (
	"errors"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/internal/operator"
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

// The way around the check is offered only where a bad release may be the cause, and a restart cannot lose data.
func TestRollbackAdvice(t *testing.T) {
	intact, corrupt := &api.Cluster{}, &api.Cluster{Members: make([]api.ClusterMember, 1)}
	corrupt.Members[0].Problems = []api.Problem{{Reason: api.ReasonCorrupt}}
	for _, test := range []struct {
		view    *api.Cluster
		refusal error
		advised bool
	}{
		{nil, operator.ErrNoResponse, true},
		{intact, health.ErrNoLeader, true},
		{intact, health.ErrTooFewVoters, true},
		{intact, health.ErrBadRelease, true},
		{corrupt, health.ErrNoLeader, false},
		{intact, errors.New("the node would fail to restart"), false},
	} {
		if advice := rollbackAdvice(test.view, test.refusal); (advice != "") != test.advised {
			t.Errorf("%v: the advice is %q, want advice: %t", test.refusal, advice, test.advised)
		}
	}
}
