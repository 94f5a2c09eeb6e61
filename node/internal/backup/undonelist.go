package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/progress"
)

// This file lists the transactions that a rollback undoes (PROTOCOL F14).

// undoneTx is a transaction in the output of [Restore.WriteUndone].
type undoneTx struct {
	Status txStatus     `json:"status"`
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
	First block.Height `json:"first_height"`
	Last  block.Height `json:"last_height"`
	// Transactions counts the listed client transactions, and System counts the other listed transactions.
	Transactions uint64 `json:"transactions"`
	System       uint64 `json:"system_transactions"`
	// Repeated counts the transactions that are omitted because the restored chain or an earlier part contains them.
	Repeated uint64 `json:"repeated_transactions"`
	// Missing counts the blocks whose transactions are not listed, because the store has no unique, valid copy.
	Missing uint64       `json:"missing_blocks"`
	Gaps    heightRanges `json:"missing_heights,omitempty"`
}

// heightRanges lists ranges of blocks by their first and last heights.
type heightRanges [][2]block.Height

func (ranges heightRanges) String() string {
	var parts []string
	for _, r := range ranges {
		parts = append(parts, fmt.Sprintf("%d to %d", r[0], r[1]))
	}
	return strings.Join(parts, ", ")
}

// undonePart is the part of the list that comes from one prefix.
type undonePart struct {
	UndoneRange
	chain *Restore // nil if the prefix cannot be opened
}

// WriteUndone streams the saved transactions above the restored block to w, one JSON object per line, followed by their
// [UndoneRange]. It then does the same for each later prefix, whose blocks the restore also undoes. It requires a
// successful [Restore.Run], and may create a temporary file in tempDir.
func (r *Restore) WriteUndone(ctx context.Context, w io.Writer, tempDir string) (ranges []UndoneRange, err error) {
	parts, err := r.findUndoneParts(ctx)
	if err != nil {
		return nil, err
	}
	var filter undoneFilter
	var unread heightRanges
	if len(parts) > 1 {
		if filter.seen, err = newHashSet(tempDir); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, filter.seen.Close()) }()
		fork := parts[0].First
		for _, part := range parts {
			if part.chain != nil {
				fork = min(fork, part.First)
			}
		}
		if unread, err = filter.addRestored(ctx, parts[0].chain, fork, r.Block.Header.Height); err != nil {
			return nil, err
		}
		if err := filter.addCancellations(ctx, parts); err != nil {
			return nil, err
		}
	}
	if filter.unread = len(unread) > 0; filter.unread {
		r.addNote("the restored blocks %v cannot be read, and may contain the transactions that are listed as %s",
			unread, statusMaybeRepeated)
	}
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false)
	for i, part := range parts {
		filter.part = i
		if err := part.write(ctx, out, &filter); err != nil {
			return nil, err
		}
		r.reportGaps(part)
		ranges = append(ranges, part.UndoneRange)
	}
	return ranges, nil
}

// findUndoneParts returns the heights to list from the selected prefix, and from each later prefix.
func (r *Restore) findUndoneParts(ctx context.Context) ([]*undonePart, error) {
	selected, err := r.openChain(ctx, r.opts.From, Target{}) // without a target, it also finds the blocks above a gap
	if err != nil {
		return nil, err
	}
	own := UndoneRange{Prefix: r.sources[0].prefix, First: r.Block.Header.Height + 1, Last: selected.LastSaved}
	parts := []*undonePart{{own, selected}}
	others, err := selected.otherChains(ctx)
	if err != nil {
		return nil, err
	}
	for _, prefix := range others {
		if clusterTermFromPath(prefix) < clusterTermFromPath(own.Prefix) {
			continue
		}
		part, err := r.openUndonePart(ctx, prefix, parts)
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// openUndonePart returns the part for those blocks of a prefix that the earlier parts do not cover.
func (r *Restore) openUndonePart(ctx context.Context, prefix string, earlier []*undonePart) (*undonePart, error) {
	later, err := r.openChain(ctx, prefix, Target{})
	if err != nil {
		if err := r.storeFailure(ctx, err); err != nil {
			return nil, err
		}
		r.survey.Warnings = append(r.survey.Warnings, errorText(err))
		last, err := r.survey.lastSavedHeight(ctx, prefix)
		last = max(last, r.survey.highestStateHeight(prefix))
		first := min(r.estimateFirstHeight(prefix, earlier), last+1)
		return &undonePart{UndoneRange: UndoneRange{Prefix: prefix, First: first, Last: last}}, r.storeFailure(ctx, err)
	}
	part := &undonePart{UndoneRange{Prefix: prefix, Last: later.LastSaved}, later}
	for _, other := range earlier {
		if other.chain == nil {
			continue
		}
		h, err := later.firstHeightNotIn(ctx, other.chain)
		if err != nil {
			return nil, err
		}
		part.First = max(part.First, h)
	}
	return part, nil
}

// estimateFirstHeight returns the first undone height of a prefix that cannot be opened. It returns 1 if no header
// shows where that cluster left the selected chain.
func (r *Restore) estimateFirstHeight(prefix string, earlier []*undonePart) block.Height {
	if previous := earlier[len(earlier)-1]; sameCluster(previous.Prefix, prefix) {
		return previous.Last + 1
	}
	for _, h := range r.survey.headers {
		if other, err := h.signers(r.signers); err == nil && other.Latest().FoundedTerm == clusterTermFromPath(prefix) {
			return min(forkHeight(r.signers, other), earlier[0].Last+1)
		}
	}
	return 1
}

// reportGaps tells the operator which heights a part lacks, and which of its files are corrupt.
func (r *Restore) reportGaps(part *undonePart) {
	if part.Missing > 0 {
		r.addNote("the list of undone transactions lacks blocks %v of %s: %s", part.Gaps, part.Prefix,
			r.whyUnusable(part.Prefix))
	}
	if part.chain == nil {
		return
	}
	for _, fault := range part.chain.survey.Faults {
		if !slices.Contains(r.survey.Faults, fault) {
			r.survey.Faults = append(r.survey.Faults, fault)
		}
	}
}

// write writes the part's transactions, and then their summary.
func (p *undonePart) write(ctx context.Context, out *json.Encoder, filter *undoneFilter) (err error) {
	if p.chain != nil {
		p.Gaps, err = p.chain.eachBlock(ctx, p.First, p.Last, func(b block.Final) error {
			progress.Reportf(ctx, "listing the undone transactions: block %d of %d", b.Block.Header.Height, p.Last)
			return p.writeBlock(out, filter, b)
		})
	} else if p.First <= p.Last {
		p.Gaps = heightRanges{{p.First, p.Last}}
	}
	if err != nil {
		return err
	}
	for _, gap := range p.Gaps {
		p.Missing += uint64(gap[1] + 1 - gap[0])
	}
	return out.Encode(p.UndoneRange)
}

func (p *undonePart) writeBlock(out *json.Encoder, filter *undoneFilter, final block.Final) error {
	b, bridged := final.Block, findBridgeTxs(final.Events)
	for i, tx := range b.Txs {
		status, err := filter.classify(tx)
		switch {
		case err != nil:
			return err
		case bridged[i]: // listed even if it is repeated, because each cluster may have paid it out
			status = statusBridge
			p.Transactions++
		case status == statusRepeated:
			p.Repeated++
			continue
		case status == statusSystem:
			p.System++
		default:
			p.Transactions++
		}
		line := undoneTx{status, b.Header.Height, i, b.Header.TimeMs, tx.Hash(), api.NewTxRequest(tx)}
		if err := out.Encode(line); err != nil {
			return err
		}
	}
	return nil
}

// eachBlock calls visit for the saved blocks from first to last. It returns the heights without a unique, valid block.
func (r *Restore) eachBlock(ctx context.Context, first, last block.Height, visit func(block.Final) error,
) (gaps heightRanges, _ error) {
	for blocks, next := r.newBlockReader(first-1), first; next <= last; {
		b, err := blocks.next(ctx)
		if b == nil || b.Block.Header.Height > last {
			return append(gaps, [2]block.Height{next, last}), r.storeFailure(ctx, err)
		}
		if b.conflictFile != "" {
			r.survey.addFault(b.file, fmt.Errorf("%w: %s contains different signed blocks", errFork, b.conflictFile))
			continue
		}
		h := b.Block.Header.Height
		if h > next {
			gaps = append(gaps, [2]block.Height{next, h - 1})
		}
		if err := cmp.Or(err, visit(b.Final)); err != nil {
			return nil, err
		}
		next = h + 1
	}
	return gaps, nil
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
