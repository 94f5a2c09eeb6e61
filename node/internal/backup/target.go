package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// This file finds the block that a target selects on one cluster's chain, without executing any blocks.

// BlockTimeLayout formats a block time without rounding it, so that the result can be used as a target.
const BlockTimeLayout = "2006-01-02T15:04:05.000Z07:00"

// maxReplacedBlocks is an upper bound for the number of blocks that a recovery replaces below its key rotation. They
// are the survivor's uncommitted blocks, and the block that activates an upgrade (PROTOCOL K5).
const maxReplacedBlocks = 1024

var heightTargetPattern = regexp.MustCompile(`^(\d{1,18})(?:-([0-9a-f]{16,64}))?$`)

// Target is the point at which a restore stops. It is either a height or a time. The zero value means the last saved
// block.
type Target struct {
	// Height is the last block to keep.
	Height block.Height
	// Hash is the start of that block's hash, in hex. It is required only if Height is ambiguous.
	Hash string
	// Time keeps the blocks whose block time is not after it.
	Time time.Time
}

// ParseTarget parses HEIGHT, HEIGHT-HASH or a time. A time must include its zone, because a guess could be off by
// hours.
func ParseTarget(text string) (Target, error) {
	if m := heightTargetPattern.FindStringSubmatch(text); m != nil && parseHeight(m[1]) > 0 {
		return Target{Height: parseHeight(m[1]), Hash: m[2]}, nil
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil && !t.IsZero() {
		return Target{Time: t}, nil
	}
	return Target{}, fmt.Errorf("--to is %.40q: want a height of at least 1, HEIGHT-HASH with at least 16 hex digits, "+
		"or a time with its zone, such as 2027-03-01T14:30:00Z", text)
}

// String returns a target that is set, in the format of [ParseTarget].
func (t Target) String() string {
	if t.Height == 0 {
		return t.Time.Format(BlockTimeLayout)
	}
	return strings.TrimSuffix(fmt.Sprintf("%d-%s", t.Height, t.Hash), "-")
}

// IsSet reports whether the target is a height or a time.
func (t Target) IsSet() bool { return t.Height != 0 || !t.Time.IsZero() }

// includes reports whether a block with the given height and time, in Unix milliseconds, is at or before the target.
func (t Target) includes(h block.Height, timeMs int64) bool {
	return (t.Height == 0 || h <= t.Height) && (t.Time.IsZero() || timeMs <= t.Time.UnixMilli())
}

func (t Target) matchesHash(b *block.Block) bool { return strings.HasPrefix(b.Hash().String(), t.Hash) }

func describeBlock(b *block.Block) string {
	return fmt.Sprintf("block %d (%s)", b.Header.Height, time.UnixMilli(b.Header.TimeMs).UTC().Format(BlockTimeLayout))
}

// Candidate is a block that the operator may want to restore, with the options that select it unambiguously.
type Candidate struct {
	Block *block.Block
	// From and To are the values for [RestoreOptions].
	From string
	To   Target
	// ResumesUpgrade is set if the block is known to require [RestoreOptions.AcceptUpgrade].
	ResumesUpgrade bool

	signers       block.Signers // the keys up to the block
	undone        bool          // a later restore or recovery has undone the block
	maybeReplaced bool          // see [Restore.mayBeReplaced]
	endsEarly     bool          // the block is the last of its chain, and precedes the target time
}

// NeedsAcceptUndone reports whether restoring the block requires [RestoreOptions.AcceptUndone].
func (c *Candidate) NeedsAcceptUndone() bool { return c.undone || c.maybeReplaced }

// String describes the block for the operator.
func (c *Candidate) String() string {
	text := describeBlock(c.Block)
	switch {
	case c.ResumesUpgrade:
		return text + ", after which the upgrade resumes"
	case c.undone:
		return text + ", which a rollback or recovery has undone"
	case c.maybeReplaced:
		return text + ", which a recovery may have replaced"
	}
	return text
}

// locate returns the block that a target selects on the chain of the prefix or state in from, or nil if that block
// cannot be restored.
func (r *Restore) locate(ctx context.Context, from string, to Target) (*Candidate, error) {
	other, err := r.openChain(ctx, from, to)
	if err == nil {
		err = other.openIntactBaseState(ctx)
	}
	if err != nil {
		return nil, r.storeFailure(ctx, err)
	}
	defer other.Close() //nolint:errcheck // only read from
	c, err := other.locateTarget(ctx)
	return c, r.storeFailure(ctx, err)
}

// openIntactBaseState is like [Restore.openBaseState], but falls back from a corrupt state to another state of the
// selected prefix. It names that state in r.opts.From, as the operator must.
func (r *Restore) openIntactBaseState(ctx context.Context) error {
	err := r.openBaseState(ctx)
	if e, ok := errors.AsType[*ChoiceError](err); ok {
		for _, choice := range e.Choices {
			if err != nil && isBadFile(err) {
				r.opts.From = choice.Name
				err = r.openBaseState(ctx)
			}
		}
	}
	return err
}

// locateHeight is like [Restore.locate] for a height on the selected chain. It keeps the state that the operator has
// named, unless that state is too high.
func (r *Restore) locateHeight(ctx context.Context, h block.Height) (*Candidate, error) {
	from := r.opts.From
	if h < r.Base.Block.Header.Height {
		from = pathPrefix(from)
	}
	return r.locate(ctx, from, Target{Height: h})
}

// storeFailure filters an error from reading files that the replay itself does not need. A corrupt file there must not
// prevent the restore, but a failed request may succeed on a retry.
func (r *Restore) storeFailure(ctx context.Context, err error) error {
	if errors.Is(err, ErrUnreadable) && !r.opts.AcceptUnread {
		return err
	}
	return ctx.Err()
}

// locateTarget returns the block at which the replay will end, ignoring the target's hash. It returns nil if that block
// is missing or the chain forks there, which the replay reports in more detail.
func (r *Restore) locateTarget(ctx context.Context) (*Candidate, error) {
	to := r.opts.To
	b, err := r.findLastBlock(ctx)
	if err != nil || b == nil {
		return nil, err
	}
	if err := r.checkUnique(ctx, b); errors.Is(err, errFork) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	h := b.Block.Header.Height
	c := &Candidate{Block: b.Block, From: r.opts.From, signers: signersBelow(b.signers, h+1)}
	c.endsEarly = h == r.LastSaved && to.Time.UnixMilli() > b.Block.Header.TimeMs
	if to.IsSet() {
		c.To = Target{Height: h, Hash: b.Block.Hash().String()[:16]}
	}
	undoneFrom, _, err := r.firstUndoneHeight(ctx, c.signers)
	if err != nil {
		return nil, err
	}
	c.undone = h >= undoneFrom
	c.maybeReplaced, err = r.mayBeReplaced(ctx, b)
	return c, err
}

// findLastBlock returns the last block that the target includes, or nil if the store lacks it.
func (r *Restore) findLastBlock(ctx context.Context) (*savedBlock, error) {
	to, base := r.opts.To, r.Base
	last := &savedBlock{Final: block.Final{Block: base.Block}, file: base.Name, signers: base.signers}
	if to.Time.IsZero() {
		if h := cmp.Or(to.Height, r.LastSaved); h != base.Block.Header.Height {
			return r.blockAt(ctx, h)
		}
		return last, nil
	}
	near, err := r.seekTime(ctx)
	if err != nil {
		return nil, err
	}
	last = cmp.Or(near, last)
	for blocks := r.newBlockReader(last.Block.Header.Height); last.Block.Header.Height < r.LastSaved; {
		b, err := blocks.next(ctx)
		if err != nil || b == nil || b.Block.Header.Height != last.Block.Header.Height+1 {
			return nil, err
		}
		if !to.includes(b.Block.Header.Height, b.Block.Header.TimeMs) {
			break
		}
		last = b
	}
	return last, nil
}

// seekTime uses the times in the segments' names to find a block above the base state and shortly before the target
// time. It returns nil if there is no such block, or if a name was wrong.
func (r *Restore) seekTime(ctx context.Context) (*savedBlock, error) {
	to := r.opts.To
	var h block.Height
	for segments := r.newSegmentQueue(r.sources, r.Base.Block.Header.Height+1); ; {
		s, found, err := segments.pop(ctx, r.LastSaved)
		if err != nil {
			return nil, err
		}
		if end, _ := s.origin(); !found || end.After(to.Time) {
			break
		}
		h = max(h, s.To)
	}
	b, err := r.blockAt(ctx, h)
	if err != nil || b == nil || !to.includes(h, b.Block.Header.TimeMs) {
		return nil, err
	}
	return b, nil
}

// mayBeReplaced reports whether b lies just below a recovery's key rotation, and no parent hashes link it to a block
// that the recovered cluster has saved. That cluster may then have signed a different block at this height.
func (r *Restore) mayBeReplaced(ctx context.Context, b *savedBlock) (bool, error) {
	h := b.Block.Header.Height
	i := slices.IndexFunc(r.signers.Rotations, func(x block.Rotation) bool {
		return x.From > h && x.FoundedTerm > clusterTermFromPath(b.file)
	})
	if i < 0 || r.signers.Rotations[i].From > h+maxReplacedBlocks {
		return false, nil
	}
	for blocks := r.newBlockReader(h); clusterTermFromPath(b.file) < r.signers.Rotations[i].FoundedTerm; {
		next, err := blocks.next(ctx)
		if err != nil || next == nil || next.Block.Header.Parent != b.Block.Hash() {
			return true, err
		}
		b = next
	}
	return false, nil
}
