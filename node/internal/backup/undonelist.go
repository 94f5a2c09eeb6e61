package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"io"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/progress"
)

// This file lists the transactions that a rollback undoes (PROTOCOL F14).

// undoneTx is a transaction in the output of [Restore.WriteUndone].
type undoneTx struct {
	Height block.Height `json:"height"`
	Index  int          `json:"index"`
	Time   int64        `json:"time"` // of the block, in Unix milliseconds
	Hash   block.Hash   `json:"hash"`
	api.TxRequest
}

// UndoneRange summarizes the undone blocks of one cluster's chain.
type UndoneRange struct {
	Prefix string `json:"prefix"`
	// First is the first undone height, and Last is the last saved height. Blocks that were never saved are undone too.
	First        block.Height `json:"first_height"`
	Last         block.Height `json:"last_height"`
	Transactions uint64       `json:"transactions"`
	// Missing counts the blocks whose transactions are not listed, because the store has no unique, valid copy.
	Missing uint64 `json:"missing_blocks"`
}

// WriteUndone streams the saved transactions above the restored block to w, one JSON object per line, followed by their
// [UndoneRange]. It then does the same for each later cluster, whose blocks the restore also abandons. It requires a
// successful [Restore.Run].
func (r *Restore) WriteUndone(ctx context.Context, w io.Writer) ([]UndoneRange, error) {
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false)
	selected, err := r.openChain(ctx, r.opts.From, Target{})
	if err != nil {
		return nil, err
	}
	undone, err := selected.writeTransactions(ctx, out, r.Block.Header.Height+1)
	if err != nil {
		return nil, err
	}
	ranges, listed := []UndoneRange{undone}, []*Restore{selected}
	for _, prefix := range r.otherChains() {
		if clusterTermFromPath(prefix) < clusterTermFromPath(r.opts.From) {
			continue
		}
		later, err := r.openChain(ctx, prefix, Target{})
		if err != nil {
			if err := r.storeFailure(ctx, err); err != nil {
				return nil, err
			}
			r.addNote("the list of undone transactions omits the blocks in %s: %s", prefix, r.whyUnusable(prefix))
			continue
		}
		var first block.Height
		for _, earlier := range listed {
			h, err := later.firstHeightNotIn(ctx, earlier)
			if err != nil {
				return nil, err
			}
			first = max(first, h)
		}
		if undone, err = later.writeTransactions(ctx, out, first); err != nil {
			return nil, err
		}
		ranges, listed = append(ranges, undone), append(listed, later)
	}
	return ranges, nil
}

// writeTransactions writes the chain's transactions from the given height on, and then their summary.
func (r *Restore) writeTransactions(ctx context.Context, out *json.Encoder, first block.Height) (UndoneRange, error) {
	u := UndoneRange{Prefix: r.sources[0].prefix, First: first, Last: r.LastSaved}
	u.Missing = uint64(u.Last + 1 - first)
	for blocks := r.newBlockReader(first - 1); ; {
		b, err := blocks.next(ctx)
		if err := r.storeFailure(ctx, err); err != nil {
			return u, err
		}
		if b == nil {
			return u, out.Encode(u)
		}
		if b.conflictFile != "" {
			continue
		}
		header := b.Block.Header
		progress.Reportf(ctx, "listing the undone transactions: block %d of %d", header.Height, u.Last)
		for i, tx := range b.Block.Txs {
			line := undoneTx{header.Height, i, header.TimeMs, tx.Hash(), api.NewTxRequest(tx)}
			if err := out.Encode(line); err != nil {
				return u, err
			}
		}
		u.Transactions += uint64(len(b.Block.Txs))
		u.Missing--
	}
}

// firstHeightNotIn returns the height from which this chain's blocks are not among the saved blocks of another chain.
// The key rotations give only an estimate, because a recovery may replace blocks below its rotation, and the states may
// lack the latest rotations. A binary search on the block hashes finds the exact height.
func (r *Restore) firstHeightNotIn(ctx context.Context, other *Restore) (block.Height, error) {
	high := min(r.LastSaved, other.LastSaved) + 1
	estimate := min(forkHeight(r.signers, other.signers), cmp.Or(r.lateRotation, high), high)
	low := estimate - min(maxReplacedBlocks, estimate-1)
	for low < high {
		h := low + (high-low)/2
		a, errA := r.blockAt(ctx, h)
		b, errB := other.blockAt(ctx, h)
		if err := r.storeFailure(ctx, cmp.Or(errA, errB)); err != nil {
			return 0, err
		}
		shared := h < estimate
		if a != nil && b != nil {
			shared = a.Block.Hash() == b.Block.Hash()
		}
		if shared {
			low = h + 1
		} else {
			high = h
		}
	}
	return low, nil
}
