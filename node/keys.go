package node

import (
	"context"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus/keyring"
)

// KeyRing returns the settings of the node's processor keys, for [keyring.Open].
func (c Config) KeyRing() keyring.Config {
	c.useMachine()
	return keyring.Config{
		Key: c.ProcessorKey, From: c.ProcessorKeyFrom, Disk: c.Machine.Disk, Dir: c.MetaDir, ID: c.ID,
		NodeKey: c.Peer.Key,
	}
}

// PrepareRotation makes a new processor key on this node, and returns its grant: unsigned if it is for the root keys.
func (n *Node) PrepareRotation(forRoot bool) (api.RotationRequest, error) {
	return n.rotation.Prepare(forRoot)
}

// RotateProcessor sends the key of a grant to all members, and returns when it has signed a final block. It needs all
// voters, or with force a majority of them. It may be called on any node, and again after an error.
func (n *Node) RotateProcessor(ctx context.Context, g block.Grant, force bool) error {
	return n.rotation.Rotate(ctx, g, force)
}

// Formed returns the term in which a recovery has formed this node's cluster, 0 for the first cluster of a chain.
func (n *Node) Formed() uint64 { return uint64(recovery.FormedIn(block.Hash(n.base.ClusterID()))) }
