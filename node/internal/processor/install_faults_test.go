//go:build faults

package processor

import (
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
)

// TestMutationLeaderContinuesTransfer shows that, with the rule disabled, a node that is elected while it is
// receiving a snapshot continues the transfer and writes no checkpoints.
func TestMutationLeaderContinuesTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(cfg *Config) { cfg.State.CheckpointBlocks, cfg.Sync.Mode = 2, settings.ModeBlock })
		ended := make(chan error, 1)
		c.startWith(0, func(n *Node) {
			n.Break(syncWhileLeading)
			go func() {
				ended <- n.hangingInstaller().Install(n.fullNode.Context(),
					fastsync.Offer{Final: block.Final{Block: n.finals.Genesis()}})
			}()
		})
		c.leader()
		n := c.nodes[0]
		c.pay(0, 10)
		c.until("states wait to be written", func() bool { return n.engine.CheckpointWaits() })
		last, _ := n.store.Checkpoint()
		if _, awaits := n.awaiting(); last.Height > 0 || len(ended) > 0 || !awaits {
			t.Errorf("checkpoint %d, %d transfers ended, fetches nothing: %t", last.Height, len(ended), awaits)
		}
	})
}
