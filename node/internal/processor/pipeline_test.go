package processor

import (
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/execution"
)

// TestPipelineIntervalDoesNotBlock uses very tight backpressure limits: a node may execute only one block ahead of its
// finalizer, and each state must be written before the next block becomes final. The cluster must still make progress,
// and a node must still be able to catch up block by block.
func TestPipelineIntervalDoesNotBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocks = 30
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.State.CheckpointBlocks = 1 // the finalizer waits for each state
			cfg.backpressure = execution.Backpressure{Committed: 1, Live: 1, UnwrittenBytes: 4}
			cfg.Sync.Mode = settings.ModeBlock
		})
		c.startAll()
		lead := c.leader()
		c.pay(lead, 1)
		late := (lead + 1) % 3
		c.stop(late)
		c.pay(c.leader(), blocks)
		c.start(late)
		c.pay(c.leader(), 1)
		c.settled()
		if h := c.nodes[late].finals.Height(); h < blocks {
			t.Errorf("the node that was away is at %d", h)
		}
	})
}
