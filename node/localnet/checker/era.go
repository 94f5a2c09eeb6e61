package checker

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/localnet/load"
)

// Era records what one cluster did to a chain. Each disaster recovery forms a new cluster, and so starts a new
// Era.
type Era struct {
	// Formation describes the recovery that formed the cluster. It is nil for the original cluster.
	Formation *recovery.Formation
	// Initial holds the blocks, from height 1, that were already final when the original cluster's traces started.
	Initial []*block.Block
	// Traces holds the trace of each of the cluster's nodes.
	Traces [][]trace.Event

	lostFrom block.Height // lowest height that a recovery may have lost; 0 if none
}

// RecordLoss records that `recover` has reported the cluster's blocks from the given height onward as possibly lost.
func (h *Era) RecordLoss(from block.Height) {
	if !h.mayLose(from) {
		h.lostFrom = from
	}
}

func (h *Era) mayLose(at block.Height) bool { return h.lostFrom > 0 && at >= h.lostFrom }

// BindingOps returns a copy of ops, the operations of this cluster's clients, with only the outcomes that the chain
// must still honor. An outcome that depends on a possibly lost block is changed to Unknown.
func (h *Era) BindingOps(ops []load.Op, c *Chain) []load.Op {
	ops = slices.Clone(ops)
	for i := range ops {
		op := &ops[i]
		at := max(op.Receipt.Height, block.Height(op.GotHeight))
		if op.Outcome == load.Rejected {
			at = c.txs[op.Hash].height
		}
		if h.mayLose(at) {
			op.Outcome = load.Unknown
		}
	}
	return ops
}

// Kept reports whether a block of this cluster is accounted for: it is either in chain c, or was reported as possibly
// lost. c may be nil.
func (h *Era) Kept(c *Chain, at block.Height, hash block.Hash) bool {
	return h.mayLose(at) || c != nil && int(at) < len(c.hashes) && c.hashes[at] == hash
}
