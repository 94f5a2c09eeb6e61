package backup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
)

const (
	// scheduledBlocksBudget limits how long a scheduled run works on a backlog of blocks, so that old blocks never
	// delay the next new blocks. manualBlocksBudget is the limit for other runs, which do not hold up the timer.
	scheduledBlocksBudget = 45 * time.Second
	manualBlocksBudget    = 2 * time.Minute
	noTimeLimit           = time.Duration(math.MaxInt64)
)

func (r *run) blockSaveBudget() time.Duration {
	if r.Scheduled {
		return scheduledBlocksBudget
	}
	return manualBlocksBudget
}

// blocksDueAfter is how old the last saved block must be before another node saves the next blocks. It is less than the
// timer's shortest period, so a node skips at most one run after the saving node has failed.
func (r *run) blocksDueAfter() time.Duration { return r.BlockInterval * 3 / 4 }

// whileSavingBlocks calls export in another goroutine, and keeps saving blocks until it returns, because the timer
// starts no other run in the meantime. export must not access the run's mutable fields. Only the error from export is
// returned: blocks that could not be saved are reported to the node, and retried.
func (r *run) whileSavingBlocks(ctx context.Context, export func() error) error {
	if r.blocksDueAfter() <= 0 {
		return export()
	}
	done := make(chan error, 1)
	go func() { done <- export() }()
	previousFailure := r.status.Record.Error // only a complete run clears it
	for next := r.statusTime.Add(r.blocksDueAfter()); len(done) == 0; {
		select {
		case err := <-done:
			return err
		case <-time.After(time.Until(next)):
		}
		next = time.Now().Add(r.blocksDueAfter())
		if r.readStatus(ctx) != nil {
			continue // if the node is gone, the export fails too
		}
		err := r.saveDueBlocks(withoutProgress(ctx))                      // new blocks must not hide a stalled export
		_ = r.recordOutcome(ctx, cmp.Or(errorText(err), previousFailure)) // the run's final record reports a failure
	}
	return <-done
}

// saveDueBlocks saves the missing blocks, except for the latest blocks if another node has just saved their
// predecessors, and a backlog of old blocks that another run is working on. The number of segments therefore does not
// grow with the number of nodes.
func (r *run) saveDueBlocks(ctx context.Context) error {
	p := r.newPass(r.status.Blocks.To, r.blockSaveBudget())
	p.shared = true
	return p.save(ctx)
}

// saveBlocks saves the missing blocks up to top, until the time limit expires.
func (r *run) saveBlocks(ctx context.Context, top block.Height, limit time.Duration) error {
	return r.newPass(top, limit).save(ctx)
}

// blockPass is one round of saving blocks. Two nodes may save the same blocks, which is harmless.
type blockPass struct {
	run     *run
	top     block.Height
	started time.Time
	limit   time.Duration
	shared  bool                  // blocks may be left to another run
	listed  map[block.Height]bool // the groups that this pass has listed
	known   block.HeightSet       // the blocks that were known to be saved when the pass started
	written map[string]bool       // the names of the segments that this pass has saved
}

func (r *run) newPass(top block.Height, limit time.Duration) *blockPass {
	return &blockPass{
		run: r, top: top, started: time.Now(), limit: limit, known: r.saved,
		listed: map[block.Height]bool{}, written: map[string]bool{},
	}
}

// save works outwards from the latest state, because a restore can use only the blocks that connect to a state. An
// interrupted pass therefore leaves no segment beyond a gap.
func (p *blockPass) save(ctx context.Context) error {
	r := p.run
	state := cmp.Or(max(r.latest.height, r.exportedAt), p.top)
	from := max(state+1, r.status.Blocks.From)
	if err := p.saveUpwards(ctx, from); err != nil {
		return err
	}
	return p.saveDownwards(ctx, min(from-1, p.top))
}

// saveUpwards saves the missing blocks from the given height on, lowest first.
func (p *blockPass) saveUpwards(ctx context.Context, from block.Height) error {
	r := p.run
	for width := block.Height(groupSize); time.Since(p.started) < p.limit; {
		gaps := r.saved.Gaps(block.HeightRange{From: from, To: p.top})
		if len(gaps) == 0 {
			break
		}
		gap := gaps[0]
		group := groupStartHeight(gap.From)
		if !p.listed[group] {
			if err := p.readGroup(ctx, group); err != nil {
				return err
			}
			continue
		}
		if p.shared && gap.To == p.top && r.recentlySavedByPeer(gap.From-1) {
			break
		}
		gap.To = min(gap.To, group+groupSize-1, gap.From+width-1)
		s, history, err := r.exportSegment(ctx, gap)
		if err != nil {
			return err
		}
		if s.From > gap.From { // the node has omitted the lowest blocks, so ask for fewer
			width = (s.To-s.From)*3/4 + 1
		} else if err := p.putSegment(ctx, s, history); err != nil {
			return err
		}
	}
	return nil
}

// recentlySavedByPeer reports whether block h is recent, and is the last block that another node has saved. It uses the
// time of the block rather than of the upload, so that no node relies on a node that is lagging.
func (r *run) recentlySavedByPeer(h block.Height) bool {
	blockTime, node := r.highest.origin()
	elapsed := time.Since(blockTime)
	return r.highest.To == h && node != r.status.ID && 0 <= elapsed && elapsed < r.blocksDueAfter()
}

// saveDownwards saves the missing blocks up to the given height, highest first. It stops at a missing block that the
// node does not have either.
func (p *blockPass) saveDownwards(ctx context.Context, to block.Height) error {
	r := p.run
	for time.Since(p.started) < p.limit {
		gaps := r.saved.Gaps(block.HeightRange{From: 1, To: to})
		if len(gaps) == 0 {
			break
		}
		gap := gaps[len(gaps)-1]
		group := groupStartHeight(gap.To)
		if !p.listed[group] {
			if err := p.readGroup(ctx, group); err != nil {
				return err
			}
			continue
		}
		if gap.From = max(gap.From, r.status.Blocks.From); gap.To < gap.From {
			break
		}
		if yield, err := p.shouldYieldBacklog(ctx, gap); yield || err != nil {
			return err
		}
		gap.From = max(gap.From, group)
		s, history, err := r.exportSegment(ctx, gap)
		if err != nil {
			return err
		}
		if err := p.putSegment(ctx, s, history); err != nil {
			return err
		}
	}
	return nil
}

// shouldYieldBacklog reports whether to leave a large gap to another run, because that run has saved the block above
// the gap since this node last looked. Otherwise, every node would save its own copy of an old chain. If the other run
// makes no further progress, this node's next run takes over. If several runs have saved that block, the run with the
// lowest file name continues.
func (p *blockPass) shouldYieldBacklog(ctx context.Context, gap block.HeightRange) (bool, error) {
	h := gap.To + 1
	if !p.shared || h-gap.From < groupSize || p.known.Contains(h) {
		return false, nil
	}
	if p.run.latest.name == "" && p.run.status.Exporting == 0 {
		// Until a state is saved, readStates discards the node's record, so every segment would look like progress.
		return false, nil
	}
	segments, _, err := listSegments(ctx, p.run.Store, p.run.result.Prefix, h)
	var names []string
	for _, s := range segments {
		if s.From == h && s.To <= p.top { // see readGroup
			names = append(names, s.name)
		}
	}
	return len(names) > 0 && !p.written[slices.Min(names)], err
}

// readGroup lists the segments of one group, and updates run.saved to match their names. It ignores a segment that
// claims blocks which this node has not seen yet: if that name were bogus, those blocks would never be saved.
func (p *blockPass) readGroup(ctx context.Context, group block.Height) error {
	r := p.run
	segments, _, err := listSegments(ctx, r.Store, r.result.Prefix, group)
	if err != nil {
		return err
	}
	var found []block.HeightRange
	for _, s := range segments {
		if s.To <= max(p.top, r.status.Blocks.To) {
			found = append(found, s.HeightRange)
			r.recordSegment(s)
		}
	}
	r.saved = r.saved.Subtract(block.HeightRange{From: group, To: group + groupSize - 1}).Union(found...)
	p.listed[group] = true
	return nil
}

func (r *run) recordSegment(s segment) {
	if s.To > r.highest.To {
		r.highest = s
	}
}

// exportSegment reads the highest blocks of a range from the node. The node limits the size of its response, so the
// segment may not cover the whole range.
func (r *run) exportSegment(ctx context.Context, blocks block.HeightRange) (segment, *bytes.Buffer, error) {
	progress.Reportf(ctx, "saving blocks %d to %d", blocks.From, blocks.To)
	var history bytes.Buffer
	var blockTime time.Time
	err := r.Node.ExportHistory(ctx, &history, blocks)
	if err == nil {
		err = archive.ReadHistory(bytes.NewReader(history.Bytes()), func(b block.Final) error {
			if blocks.From = b.Block.Header.Height; blocks.From == blocks.To {
				blockTime = time.UnixMilli(b.Block.Header.TimeMs)
			}
			return nil
		})
	}
	if err != nil {
		return segment{}, nil, fmt.Errorf("read the blocks up to %d from the node (see its log): %w", blocks.To, err)
	}
	name := segmentName(r.result.Prefix, blocks, blockTime, r.status.ID)
	return segment{name: name, HeightRange: blocks}, &history, nil
}

// putSegment encrypts a segment and writes it to the store.
func (p *blockPass) putSegment(ctx context.Context, s segment, history *bytes.Buffer) error {
	r := p.run
	encrypted, err := age.EncryptReader(history, r.Recipient)
	if err != nil {
		return err
	}
	size, err := putVerified(ctx, r.Store, s.name, encrypted)
	if err != nil {
		return err
	}
	p.written[s.name] = true
	r.recordSegment(s)
	r.saved = r.saved.Union(s.HeightRange)
	r.result.Blocks += uint64(s.To-s.From) + 1
	r.result.Bytes += size
	return nil
}
