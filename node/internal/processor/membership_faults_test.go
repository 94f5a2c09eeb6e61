//go:build faults

package processor

import (
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/core"
)

func TestTwoMembersRemovedAtOnce_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, voters := removeTwoAtOnce(t, adminapi.MemberLeave, func(n *Node) { n.Break(checkEarly) })
		if len(voters) != 1 {
			t.Errorf("voters %v, want one: both requests were checked before either was carried out", voters)
		}
	})
}

func TestRemovedMemberReturnsWithItsDir_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if addedAgain(t, false, func(n *Node) { n.Break(string(core.FaultVoterNeverJoins)) }) {
			t.Error("node4 votes again without a Join")
		}
	})
}

func TestTwoRestoredMachines_Mutation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if !twoRestoredMachines(t, func(n *Node) { n.Break(string(core.FaultNoColdStart)) }) {
			t.Error("the restored nodes sign no second block 2, although they do not wait")
		}
	})
}
