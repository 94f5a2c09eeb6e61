package processor

import (
	"context"

	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/recovery"
)

// Recovery returns the configuration for package recovery. It fails if the genesis is invalid or the stored processor
// keys cannot be read.
func (c Config) Recovery() (recovery.Config, error) {
	c.applyMachine()
	ex, err := c.NewExecutor()
	if err != nil {
		return recovery.Config{}, err
	}
	var keys *keyring.Ring
	if c.ProcessorKey != nil {
		keys, err = keyring.Open(c.KeyRing())
	}
	return c.recoveryConfig(ex, keys), err
}

func (c *Config) recoveryConfig(ex *statemachine.Executor, keys *keyring.Ring) recovery.Config {
	r := recovery.Config{
		ID: c.ID, ChainID: c.Genesis.ChainID, DataDir: c.DataDir, MetaDir: c.MetaDir, Disk: c.Machine.Disk,
		Executor: ex, Keys: keys, Signers: c.Genesis.Signers(), Sections: c.Sections, Peer: c.PeerLink(),
		MinElection: c.Election.Timeout.Std(), Logger: c.Logger,
	}
	if c.Machine.Net == nil {
		r.SocketDir = c.DataDir
	}
	return r
}

// watchSplitBrain stops the node if it detects a split brain, that is, another cluster running the same chain
// (internals/recovery.md F4).
func (n *Node) watchSplitBrain(ctx context.Context) {
	if err := n.agent.Watch(ctx); err != nil {
		n.fullNode.Fail(err)
	}
}
