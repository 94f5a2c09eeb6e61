package nemesis

import (
	"testing"

	"github.com/baton-ha/baton/node/localnet/checker"
)

// A fault that is suspicious every time never passes, however busy the machine is.
func TestStreak(t *testing.T) {
	for stalls, want := range map[[maxTrials]bool]checker.Result{
		{false, false, false, false, false}: checker.Fail,
		{false, true, true, false, true}:    checker.Fail,
		{true, true, true, true, false}:     checker.Inconclusive,
		{true, true, true, true, true}:      checker.Inconclusive,
	} {
		var s streak
		for i, stalled := range stalls[:maxTrials-1] {
			if got := s.add(stalled); got != Repeated {
				t.Errorf("stalls %v: trial %d is %s, want a repetition", stalls, i+1, got)
			}
		}
		if got := s.add(stalls[maxTrials-1]); got != want {
			t.Errorf("stalls %v: got %s, want %s", stalls, got, want)
		}
	}
}
