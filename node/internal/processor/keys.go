package processor

import (
	"context"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// KeyRing returns the settings of the node's processor keys, for [keyring.Open].
func (c Config) KeyRing() keyring.Config {
	c.applyMachine()
	return keyring.Config{
		Key: c.ProcessorKey, From: c.ProcessorKeyFrom, Disk: c.Machine.Disk, Dir: c.MetaDir, ID: c.ID,
		NodeKey: c.NodeKey,
	}
}

// PrepareRotation generates a new processor key on this node and returns the grant for it. If forRoot is set, the
// grant is left unsigned, to be signed with the root keys.
func (n *Node) PrepareRotation(forRoot bool) (adminapi.RotationRequest, error) {
	return n.rotation.Prepare(forRoot)
}

// RotateProcessor distributes the key in grant g to all members, and returns once that key has signed a final block.
// All voters must receive the key, or a majority of them if force is set. It may be called on any node, and may be
// retried after an error.
func (n *Node) RotateProcessor(ctx context.Context, g block.Grant, force bool) error {
	return n.rotation.Rotate(ctx, g, force)
}

// FoundedTerm returns the term in which a disaster recovery formed this node's cluster, or 0 if this is the chain's
// original cluster.
func (n *Node) FoundedTerm() uint64 {
	return uint64(recovery.FoundedTerm(block.Hash(n.fullNode.ClusterID())))
}
