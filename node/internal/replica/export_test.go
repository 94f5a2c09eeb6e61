package replica

import (
	"context"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/fullnode"
)

// Tests that need processors are in an external test package, because apptest imports this package. This file exports
// what they need.

// Processors sends the replica's requests to the processors.
type Processors = *processorClient

func (r *Replica) FullNode() *fullnode.Node { return r.fullNode }
func (r *Replica) Processors() Processors   { return r.processors }
func (r *Replica) Want(h block.Height)      { r.follower.raiseTargetHeight(h) }

func (r *Replica) CompareChains(ctx context.Context) { r.fork.compareChains(ctx) }
