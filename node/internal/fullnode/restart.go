package fullnode

import (
	"fmt"

	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/execution"
)

// SetPendingRestart sets what the node reports as [api.NodeReport.PendingRestart].
func (b *Backend) SetPendingRestart(changes []string) { b.node.pendingRestart.Store(&changes) }

// PendingRestart returns the changes most recently passed to [Backend.SetPendingRestart].
func (n *Node) PendingRestart() []string {
	if changes := n.pendingRestart.Load(); changes != nil {
		return *changes
	}
	return nil
}

// SetRestartError sets the error with which the node's next start would fail, or nil if it would succeed. The node
// reports the error as a health problem, and otherwise continues to work as before.
func (b *Backend) SetRestartError(err error) {
	b.node.restartErr.Store(&err)
	b.node.Monitor.CheckNow()
}

// CheckChain returns the error with which a start would refuse next on this node's chain, because of its genesis file
// or its sync.pin. It returns nil once the node is stopping.
func (b *Backend) CheckChain(next *Config) error {
	n := b.node
	n.checking.Lock()
	defer n.checking.Unlock()
	if n.ctx.Err() != nil {
		return nil // the store may be closed
	}
	ex, err := next.NewExecutor()
	if err != nil {
		return err
	}
	genesis, err := ex.BlockZero(n.Store)
	if err != nil {
		return fmt.Errorf("build genesis block: %w", err)
	}
	if err := execution.CheckGenesis(n.Store, ex, genesis); err != nil {
		return err
	}
	return catchup.CheckTrustedBlock(n.Store, fastsync.TrustedBlockFromPin(next.Sync.Pin))
}
