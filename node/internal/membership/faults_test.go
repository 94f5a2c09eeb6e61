//go:build faults

package membership

import "testing"

func TestMembersAreCheckedInTurn_Mutation(t *testing.T) {
	election, err := removeWhileAnotherLeaves(t, func(m *Manager) { m.Break(FaultCheckEarly) })
	if err != nil || len(election.calls) != 1 {
		t.Errorf("the test above does not depend on the check: %v, %v", err, election.calls)
	}
}
