package replica_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// A replica stores its own retention clock, which does not follow a jump of the machine's clock.
func TestReplicaStoresRetentionClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, clock := newCluster(t, 1), simulated.NewClock(0)
		cfg := w.config("replica1")
		cfg.Retention.Period, cfg.Machine.Clock = settings.Duration(time.Hour), clock
		r := w.start(cfg)
		w.ready(r)
		clock.Jump(24 * time.Hour)
		ahead := func() time.Duration { return time.Until(time.UnixMilli(r.FullNode().Store.RetentionTime())) }
		w.until("the stored time has gained on the true time", func() bool { return ahead() > 0 })
		if ahead() > time.Hour {
			t.Errorf("the stored time is %v ahead", ahead())
		}
	})
}
