package judge

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/consensus/trace"
	"github.com/baton-ha/baton/node/sim/load"
)

// History is what one cluster of a chain did. Each recovery begins another one.
type History struct {
	// Formation is nil for the first cluster.
	Formation *recovery.Formation
	// Traces are those of the cluster's nodes.
	Traces [][]trace.Event

	lostFrom block.Height // 0 if nothing may be lost
}

// Lose records that `recover` has named the cluster's blocks from a height on as possibly lost.
func (h *History) Lose(from block.Height) {
	if !h.mayLose(from) {
		h.lostFrom = from
	}
}

func (h *History) mayLose(at block.Height) bool { return h.lostFrom > 0 && at >= h.lostFrom }

// Binding returns operations of the cluster's clients. An answer that depends on possibly lost blocks counts as none.
func (h *History) Binding(ops []load.Op, c *Chain) []load.Op {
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

// Kept reports whether a block of the cluster is in the chain c, or was named as possibly lost. c may be nil.
func (h *History) Kept(c *Chain, at block.Height, hash block.Hash) bool {
	return h.mayLose(at) || c != nil && int(at) < len(c.hashes) && c.hashes[at] == hash
}
