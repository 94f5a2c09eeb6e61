//go:build faults

package driver

import "testing"

// TestMutationReplay: without the window a recorded heartbeat keeps the follower sticky.
func TestMutationReplay(t *testing.T) {
	follower := nodePairs(t, "b", testPeerKey)
	follower.faults = faults{FaultReplay}
	if campaignsDuringReplay(t, follower) {
		t.Error("the test does not detect that the replay window is off")
	}
}
