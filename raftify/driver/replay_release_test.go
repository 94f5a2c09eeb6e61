//go:build !faults

package driver

import "testing"

func breakRules(t *testing.T, _ *peerSessions, rules []Fault) {
	t.Helper()
	if len(rules) > 0 {
		t.Fatalf("this build cannot switch %v off", rules)
	}
}
