package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/recovery"
)

// This file keeps a restore from bringing back the blocks that a later cluster has undone (PROTOCOL F10).

// ErrUndone is returned when a restore would include blocks that a later restore or recovery has undone.
var ErrUndone = errors.New("a later restore or recovery has undone these blocks")

func undoMarkerName(prefix string, from block.Height) string {
	return fmt.Sprintf("%s/undone/%012d", prefix, from)
}

// readUndoneHeight returns the lowest height from which the blocks under a prefix are marked as undone, or 0.
func readUndoneHeight(ctx context.Context, store Store, prefix string) (from block.Height, _ error) {
	names, err := store.List(ctx, prefix+"/undone")
	for _, name := range names {
		if h := parseHeight(name); h > 0 && undoMarkerName(prefix, h) == prefix+"/undone/"+name {
			from = min(cmp.Or(from, h), h)
		}
	}
	return from, err
}

// MarkUndone records in the store that a rollback has taken effect. It gives up after ten seconds.
func MarkUndone(ctx context.Context, store Store, rollback *recovery.Rollback) error {
	const text = "A restore has undone the blocks under this prefix, from the height in this file's name on.\n"
	return withStoreTimeout(ctx, func(ctx context.Context) (err error) {
		for _, marker := range rollback.Markers {
			err = errors.Join(err, store.Put(ctx, marker, strings.NewReader(text)))
		}
		return err
	})
}

// checkNotUndone returns the lowest height at which a later cluster has left the restored chain, or the maximum height
// if none has. It returns ErrUndone if the restore has reached that height without the operator's consent.
func (r *Restore) checkNotUndone(ctx context.Context) (block.Height, error) {
	from, _, err := r.firstUndoneHeight(ctx, r.state.Signers())
	if err != nil || r.state.Height() < from || r.opts.AcceptUndone {
		return from, err
	}
	return 0, r.undoneError(ctx, r.state.Height(), r.state.Signers())
}

// firstUndoneHeight returns the lowest height at which a later cluster has left the chain with the given keys, and the
// name of the file that shows this. It returns the maximum height if no cluster has.
func (r *Restore) firstUndoneHeight(ctx context.Context, local block.Signers) (block.Height, string, error) {
	s := r.survey
	// Only what happened after the selected cluster counts, because that cluster may have brought undone blocks back.
	// Its keys must confirm the term in its prefix, since anyone can copy files to a new prefix.
	selected := max(local.Latest().FoundedTerm,
		min(clusterTermFromPath(r.sources[0].prefix), r.signers.Latest().FoundedTerm))
	from, evidence := block.Height(math.MaxUint64), ""
	for _, prefix := range s.prefixesFor(r.opts.Key, r.opts.OldKeys...) {
		if clusterTermFromPath(prefix) != selected {
			continue
		}
		h, err := readUndoneHeight(ctx, s.store, prefix)
		if err != nil {
			return 0, "", unreadableError(err)
		}
		if h != 0 && h < from {
			from, evidence = h, undoMarkerName(prefix, h)
		}
	}
	err := r.eachLaterKeyList(ctx, local, selected, func(file string, other block.Signers) {
		if fork := forkHeight(local, other); fork < from {
			from, evidence = fork, file
		}
	})
	return from, evidence, err
}

// eachLaterKeyList calls visit with the key lists of the clusters that were founded after the given term, and with the
// files that contain them. If a cluster has left no valid state header, its keys come from its saved blocks.
func (r *Restore) eachLaterKeyList(ctx context.Context, local block.Signers, term uint64,
	visit func(file string, signers block.Signers),
) error {
	known := []block.Signers{local}
	for _, rotation := range local.Rotations { // a later cluster may continue from any of the earlier keys
		known = append(known, signersBelow(local, rotation.From))
	}
	found := func(file string, b *block.Block, signers block.Signers) {
		if b != nil && b.Header.Genesis != r.Latest.Zero.Hash() {
			return // another chain may use the same store and keys
		}
		known = append(known, signers)
		if signers.Latest().FoundedTerm > term {
			visit(file, signers)
		}
	}
	for _, h := range r.survey.headers {
		if signers, err := h.signers(local); err == nil {
			found(h.state, nil, signers)
		}
	}
	later := &Restore{survey: r.survey.withoutFaults(), opts: r.opts}
	prefixes := slices.DeleteFunc(r.survey.prefixesFor(r.opts.Key, r.opts.OldKeys...), func(prefix string) bool {
		_, opens := r.keyFor(prefix)
		return !opens
	})
	for i, prefix := range prefixes {
		founded := clusterTermFromPath(prefix)
		isKnown := slices.ContainsFunc(known, func(s block.Signers) bool { return s.Latest().FoundedTerm == founded })
		if founded <= term || isKnown {
			continue
		}
		var err error
		later.LastSaved, err = later.survey.lastSavedHeight(ctx, prefix)
		// The cluster may continue from a key that an earlier cluster introduced after saving its last state.
		for _, other := range prefixes[:i] {
			sources, from := []restoreSource{{other, later.LastSaved}}, r.survey.highestHeaderHeight(other, local)+1
			err = cmp.Or(err, later.scanRotations(ctx, sources, from, known, found))
		}
		err = cmp.Or(err, later.scanRotations(ctx, []restoreSource{{prefix, later.LastSaved}}, 1, known, found))
		if err := r.storeFailure(ctx, err); err != nil {
			return err
		}
		if err != nil { // the operator has accepted unreadable files
			later.survey.addFault(prefix, err)
		}
	}
	for _, fault := range later.survey.Faults { // a corrupt or unreadable segment may hide a recovery
		if !slices.Contains(r.survey.Warnings, fault) {
			r.survey.Warnings = append(r.survey.Warnings, fault)
		}
	}
	return nil
}

// forkHeight returns the height of the first rotation that only one of two key lists contains, or the maximum height
// if the lists are equal.
func forkHeight(a, b block.Signers) block.Height {
	x, y := a.Rotations, b.Rotations
	for len(x) > 0 && len(y) > 0 && x[0].Acceptance == y[0].Acceptance {
		x, y = x[1:], y[1:]
	}
	height := block.Height(math.MaxUint64)
	for _, rest := range [][]block.Rotation{x, y} {
		if len(rest) > 0 {
			height = min(height, rest[0].From)
		}
	}
	return height
}

// describeRollback describes the blocks that this restore deliberately gives up, or returns nil if there are none. fork
// is the result of checkNotUndone.
func (r *Restore) describeRollback(fork block.Height) *recovery.Rollback {
	rollback := &recovery.Rollback{From: r.state.Height() + 1, LostFrom: min(fork, r.state.Height()+1)}
	served := r.state.Signers().Latest().FoundedTerm
	for _, prefix := range r.survey.prefixesFor(r.opts.Key, r.opts.OldKeys...) {
		switch formed := clusterTermFromPath(prefix); {
		case formed == served && r.opts.To.IsSet():
			rollback.Markers = append(rollback.Markers, undoMarkerName(prefix, rollback.From))
		case formed > served && (r.opts.To.IsSet() || fork <= rollback.From):
			rollback.Markers = append(rollback.Markers, undoMarkerName(prefix, min(fork, rollback.From)))
		}
	}
	if len(rollback.Markers) == 0 && !r.opts.To.IsSet() && rollback.LostFrom == rollback.From {
		return nil
	}
	return rollback
}
