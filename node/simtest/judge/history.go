package judge

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/nodetest"
	"github.com/baton-ha/baton/node/recovery"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/node/simtest/load"
	"github.com/baton-ha/baton/node/trace"
)

// History is what one cluster of a chain did. Each recovery begins another one.
type History struct {
	// Founding is nil for the first cluster.
	Founding *recovery.Founding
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

// CheckHistories is [CheckTraces] for several clusters of one chain. All invariants hold within each cluster. Across
// them, each committed or signed block is in the chain c, unless it was named as possibly lost.
func CheckHistories(g *chain.Genesis, all []*History, c *Chain, apps ...chain.App) ([]*Verdict, error) {
	replayed, err := newReplay(g, apps...)
	if err != nil {
		return nil, err
	}
	var violations []string
	total := nodetest.Coverage{}
	checker := nodetest.NewChecker(replayed.genesis)
	for _, h := range all {
		if f := h.Founding; f != nil {
			checker = checker.Recovered(f.Term, replication.Ref(f.Final))
		}
		stays := func(at block.Height, hash block.Hash) bool {
			return h.mayLose(at) || c != nil && int(at) < len(c.hashes) && c.hashes[at] == hash
		}
		checker.Valid = func(b *block.Block) bool { return stays(b.Header.Height, b.Hash()) }
		events := trace.Merge(h.Traces...)
		count, err := nodetest.Replay(checker, events)
		if err != nil {
			return nil, fmt.Errorf("replay the traces: %w", err)
		}
		for kind, n := range count {
			total[kind] += n
		}
		violations = append(violations, checker.Violations()...)
		for i := range events {
			e := &events[i]
			name := map[trace.Kind]string{trace.KindCommitted: "I8", trace.KindSigned: "I10"}[e.Kind]
			if ref := e.Ref.Ref(); len(all) > 1 && name != "" && !stays(ref.Height, ref.Hash) {
				violations = append(violations, fmt.Sprintf("%s: %v was %s on %s, and a recovery has lost it silently",
					name, ref, e.Kind, e.Node))
			}
		}
	}
	return byInvariant(violations, total), nil
}
