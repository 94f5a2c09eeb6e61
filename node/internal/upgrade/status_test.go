package upgrade

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/core"
)

// TestSharedStatus verifies that concurrent status requests share one trial migration, so that clients cannot overload
// the voters. A change to the proposal must still be visible immediately.
func TestSharedStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		cfg := core.NewConfig(core.ConfigVersion{Ver: 1}, []core.Member{{ID: "n1", Voter: true}})
		n := &upgradeNode{st: proposedState(t), responses: trials{"n1": 1}, onTrial: func() {
			asked++
			time.Sleep(10 * time.Millisecond)
		}}
		u := NewCoordinator(n.config(cfg))
		ask := func(want api.UpgradePhase) {
			t.Helper()
			var wg sync.WaitGroup
			for range 20 {
				wg.Go(func() {
					if s, err := u.cachedStatus(t.Context()); err != nil || s.Proposal == nil ||
						s.Proposal.Phase != want {
						t.Errorf("%+v, %v", s, err)
					}
				})
			}
			wg.Wait()
		}
		ask(api.PhaseSwitching)
		if asked != 1 {
			t.Errorf("20 clients caused %d trials", asked)
		}
		time.Sleep(readyInterval)
		ask(api.PhaseSwitching)
		if asked != 2 {
			t.Errorf("%d trials: the readiness is never looked up again", asked)
		}
		n.st = plainState(t)
		if s, err := u.cachedStatus(t.Context()); err != nil || s.Proposal != nil {
			t.Errorf("after the proposal was withdrawn: %+v, %v", s, err)
		}
	})
}
