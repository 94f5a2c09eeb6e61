package replica

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/base"
)

// The tests with processors are in a package of their own, because apptest imports this one. They use these methods.

// Processors sends the replica's requests to the processors.
type Processors = processors

func (r *Replica) Base() *base.Base        { return r.base }
func (r *Replica) Processors() *Processors { return (*processors)(r) }
func (r *Replica) Want(h block.Height)     { r.follower.want(h) }
