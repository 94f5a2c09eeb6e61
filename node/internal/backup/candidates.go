package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/progress"
)

// This file compares what a target means on the chains of all clusters in the store (PROTOCOL F12).

var (
	// ErrAmbiguous is returned when a target selects different blocks on the chains of different clusters.
	ErrAmbiguous = errors.New("--to is ambiguous, because a rollback or recovery has undone blocks at that point")
	// ErrOutOfRange is returned when a target precedes the oldest state, or follows the last saved block.
	ErrOutOfRange = errors.New("--to is outside the backup")
	// ErrMaybeReplaced is returned when the store does not show whether a recovery has kept the target block.
	ErrMaybeReplaced = errors.New("a recovery may have replaced this block, and the replacement may be missing from " +
		"the store")
)

// TargetError is returned when a restore refuses its target. It lists the blocks that the operator may have meant, if
// there are any.
type TargetError struct {
	Cause      error
	Candidates []*Candidate
}

func (e *TargetError) Error() string { return e.Cause.Error() }
func (e *TargetError) Unwrap() error { return e.Cause }

// newTargetError returns a TargetError that lists each block once, and skips nil candidates. If several chains contain
// a block, it offers the latest cluster's prefix, which has the latest config and tokens.
func newTargetError(cause error, candidates ...*Candidate) error {
	e := &TargetError{Cause: cause}
	candidates = slices.DeleteFunc(candidates, func(c *Candidate) bool { return c == nil })
	slices.SortStableFunc(candidates, func(a, b *Candidate) int {
		return cmp.Compare(clusterTermFromPath(b.From), clusterTermFromPath(a.From))
	})
	for _, c := range candidates {
		if !slices.ContainsFunc(e.Candidates, c.isSameBlock) {
			e.Candidates = append(e.Candidates, c)
		}
	}
	return e
}

func (c *Candidate) isSameBlock(other *Candidate) bool { return c.Block.Hash() == other.Block.Hash() }

// resolveTarget sets r.target, and returns an error unless the operator can only have meant that block.
func (r *Restore) resolveTarget(ctx context.Context) (err error) {
	to := r.opts.To
	progress.Reportf(ctx, "looking for the block at %v", to)
	if r.target, err = r.locateTarget(ctx); err != nil {
		return err
	}
	own := r.target
	switch {
	case to.Height > r.LastSaved, own != nil && own.endsEarly:
		return r.rangeError(ctx)
	case own == nil:
		return nil // the replay reports how far it gets
	case own.undone && !r.opts.AcceptUndone:
		return r.undoneError(ctx, own.Block.Header.Height, own.signers)
	}
	others, unlocated, err := r.locateOnOtherChains(ctx)
	if err != nil {
		return err
	}
	for _, c := range others {
		if c.maybeReplaced && c.isSameBlock(own) && clusterTermFromPath(c.From) > clusterTermFromPath(own.From) {
			own.maybeReplaced = true
		}
	}
	if !to.matchesHash(own.Block) {
		cause := fmt.Errorf("block %d of %s does not match the hash given in --to", to.Height, r.sources[0].prefix)
		return newTargetError(cause, append(others, own)...)
	}
	if to.Hash == "" {
		if err := r.checkUnambiguous(ctx, others, unlocated); err != nil {
			return err
		}
	}
	if own.maybeReplaced {
		cause := fmt.Errorf("%s: %w", describeBlock(own.Block), ErrMaybeReplaced)
		if !r.opts.AcceptUndone {
			return newTargetError(cause, own)
		}
		r.addNote("%v", cause)
	}
	return nil
}

// offerOtherChains extends the error of a replay that a gap has kept from its target. The operator may have meant an
// intact block on another chain.
func (r *Restore) offerOtherChains(ctx context.Context, cause error) error {
	_, incomplete := errors.AsType[*IncompleteError](cause)
	if !incomplete || !r.opts.To.IsSet() || r.target != nil || errors.Is(cause, errFork) {
		return cause
	}
	others, _, err := r.locateOnOtherChains(ctx)
	if err != nil {
		return err
	}
	return newTargetError(cause, slices.DeleteFunc(others, func(c *Candidate) bool { return c.endsEarly })...)
}

// locateOnOtherChains returns the blocks that the target selects on the other clusters' chains, and the prefixes in
// which it selects no block that can be restored.
func (r *Restore) locateOnOtherChains(ctx context.Context) (found []*Candidate, unlocated []string, _ error) {
	prefixes, err := r.otherChains(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, prefix := range prefixes {
		switch c, err := r.locate(ctx, prefix, r.opts.To); {
		case err != nil:
			return nil, nil, err
		case c == nil:
			unlocated = append(unlocated, prefix)
		default:
			found = append(found, c)
		}
	}
	// A cluster that had ended before the target time is irrelevant once another cluster has built a later block.
	all := append(slices.Clone(found), r.target)
	return slices.DeleteFunc(found, func(c *Candidate) bool {
		return c.endsEarly && slices.ContainsFunc(all, func(other *Candidate) bool {
			return other != nil && other.Block.Header.TimeMs > c.Block.Header.TimeMs
		})
	}), unlocated, nil
}

// checkUnambiguous returns ErrAmbiguous if the target also selects a block that restoring r.target would not keep. Its
// arguments are the results of [Restore.locateOnOtherChains].
func (r *Restore) checkUnambiguous(ctx context.Context, others []*Candidate, unlocated []string) error {
	selected := r.wholeChain()
	var cause error
	candidates := []*Candidate{r.target}
	for _, c := range slices.DeleteFunc(others, r.target.isSameBlock) {
		b, err := selected.blockAt(ctx, c.Block.Header.Height)
		if err != nil {
			return err
		}
		if b == nil || b.Block.Hash() != c.Block.Hash() {
			cause, candidates = ErrAmbiguous, append(candidates, c)
		}
	}
	for _, prefix := range unlocated {
		switch undone, err := r.listsUndoneTarget(ctx, prefix); {
		case err != nil:
			return err
		case undone:
			cause = fmt.Errorf("%w (the blocks in %s cannot be restored: %s)", cmp.Or(cause, ErrAmbiguous), prefix,
				r.whyUnusable(prefix))
		}
	}
	if cause == nil {
		return nil
	}
	return newTargetError(cause, candidates...)
}

func (r *Restore) whyUnusable(prefix string) string {
	if _, opens := r.keyFor(prefix); !opens {
		return "to read that prefix, pass its key to --old-key"
	}
	return "files are missing or corrupt"
}

// listsUndoneTarget reports whether the file names under an earlier cluster's prefix suggest that the target lies
// in blocks that the selected chain has undone. It needs no backup key.
func (r *Restore) listsUndoneTarget(ctx context.Context, prefix string) (bool, error) {
	i := slices.IndexFunc(r.signers.Rotations, func(x block.Rotation) bool {
		return x.FoundedTerm > clusterTermFromPath(prefix)
	})
	if i < 0 {
		return false, nil
	}
	resumed, own := r.signers.Rotations[i].From, r.target.Block.Header
	fork := resumed
	for _, h := range r.survey.headers {
		if other, err := h.signers(r.signers); err == nil && sameCluster(h.state, prefix) {
			if _, kept := r.signers.Find(other.Latest().PublicKey); !kept { // the cluster left the chain earlier
				fork = min(fork, forkHeight(r.signers, other))
			}
		}
	}
	last, err := r.lastSavedHeight(ctx, prefix)
	if err != nil || last < fork {
		return false, err
	}
	if r.opts.To.Height != 0 {
		return fork <= own.Height && own.Height <= last, nil
	}
	return own.Height+1 == resumed && r.opts.To.Time.UnixMilli() > own.TimeMs, nil
}

// rangeError returns ErrOutOfRange with the range of the selected chain, and with the blocks that the target selects on
// other chains.
func (r *Restore) rangeError(ctx context.Context) error {
	prefix := r.sources[0].prefix
	selected := r.wholeChain()
	oldest, err := r.firstValidState(ctx, selected.baseStates(), true)
	if err != nil {
		return err
	}
	end := fmt.Sprint("block ", r.LastSaved)
	if last, err := selected.blockAt(ctx, r.LastSaved); err != nil {
		return err
	} else if last != nil {
		end = describeBlock(last.Block)
	}
	cause := fmt.Errorf("%w: %s covers %s to %s", ErrOutOfRange, prefix, describeBlock(oldest.Block), end)
	for _, other := range r.survey.Prefixes {
		if _, opens := r.keyFor(other); !opens {
			cause = fmt.Errorf("%w; to read %s, pass its key to --old-key", cause, other)
		}
	}
	others, _, err := r.locateOnOtherChains(ctx)
	if err != nil {
		return err
	}
	return newTargetError(cause, append(others, r.target)...)
}

// undoneError returns ErrUndone for a restore that would reach the given height with the given keys. It offers the
// undone blocks, and the alternatives that leave them undone.
func (r *Restore) undoneError(ctx context.Context, reached block.Height, signers block.Signers) error {
	from, evidence, err := r.firstUndoneHeight(ctx, signers)
	if err != nil {
		return err
	}
	own, errOwn := r.locateTarget(ctx)
	others, _, errOthers := r.locateOnOtherChains(ctx)
	if err := cmp.Or(errOwn, errOthers); err != nil {
		return err
	}
	if !r.opts.To.IsSet() { // the end of an earlier cluster is not an alternative to the end of this cluster
		others = slices.DeleteFunc(others, func(c *Candidate) bool {
			return clusterTermFromPath(c.From) < clusterTermFromPath(r.opts.From)
		})
	}
	if from > 1 && !slices.ContainsFunc(others, func(c *Candidate) bool { return !c.undone }) {
		kept, err := r.locateHeight(ctx, from-1)
		if err != nil {
			return err
		}
		others = append(others, kept)
	}
	cause := fmt.Errorf("blocks %d to %d: %w, as %s shows (`--force undone` brings them back)", from, reached,
		ErrUndone, evidence)
	return newTargetError(cause, append(others, own)...)
}
