package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/config/settings"
)

// A node that has joined by fast sync still has its checkpoint of block 0, which must not keep it from pruning.
func TestPruneAfterSnapshotInstall(t *testing.T) {
	const period = 5 * time.Second
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		c.pay(lead, 20)
		expired := c.nodes[lead].State().Height()
		<-time.After(2 * period)
		c.pay(lead, 80)
		height := c.nodes[lead].State().Height()
		c.stop(2)
		c.fresh(2)
		c.start(2)
		c.caughtUp(2, height)
		c.until("the backfill ends", func() bool { return c.nodes[2].store.Base() <= 1 })
		c.untilVoters(0, 1, 2)

		c.stopAll()
		for i := range c.cfgs {
			c.cfgs[i].Retention = settings.UnsafeRetention(period)
		}
		c.startAll()
		for _, n := range c.nodes {
			c.until("the expired blocks are pruned", func() bool { return n.store.Base() >= expired })
		}
	})
}
