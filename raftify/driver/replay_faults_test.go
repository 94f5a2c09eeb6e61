//go:build faults

package driver

import "testing"

func breakRules(_ *testing.T, p *peerSessions, rules []Fault) { p.faults = rules }

// TestNegativeReplay: without the window a recorded heartbeat keeps the follower sticky.
func TestNegativeReplay(t *testing.T) {
	if campaignsDuringReplay(t, FaultReplay) {
		t.Error("the test does not detect that the replay window is off")
	}
}
