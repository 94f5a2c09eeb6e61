package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// This file simulates the `restore` command, and the operator's choice of the point to restore.

// prefixes returns the prefixes that contain a backup, oldest cluster first. The terms of all recoveries have the same
// number of digits, so that is their alphabetical order.
func (s *storage) prefixes(ctx context.Context) []string {
	names, _ := s.List(ctx, "") // never fails
	return slices.DeleteFunc(names, func(prefix string) bool {
		files, _ := s.List(ctx, prefix)
		return !slices.Contains(files, "blocks") && !slices.Contains(files, "states")
	})
}

// pruneStates deletes states at random, as retention and unfinished exports would, so that replays have to cross key
// rotations, upgrades and recoveries. It keeps the oldest state, and returns its height.
func (s *storage) pruneStates(rng *rand.Rand) block.Height {
	s.mu.Lock()
	defer s.mu.Unlock()
	states := slices.DeleteFunc(slices.Sorted(maps.Keys(s.files)), func(name string) bool {
		return !strings.Contains(name, "/states/")
	})
	share := oneOf(rng, 0, 0.8, 0.8, 1)
	for _, name := range states[1:] {
		if rng.Float64() < share {
			delete(s.files, name)
		}
	}
	return block.Height(leadingNumber(path.Base(states[0])))
}

// leadingNumber returns the number at the start of a name: the height of a state, or the term of a prefix.
func leadingNumber(name string) uint64 {
	digits, _, _ := strings.Cut(name, "-")
	n, _ := strconv.ParseUint(digits, 10, 64) // a node wrote this name
	return n
}

// savedChain returns the saved blocks of the latest cluster's chain from the given height on, highest first. It is the
// reference for a restore, and finds the blocks by their parent hashes alone.
func (s *storage) savedChain(ctx context.Context, from block.Height) (blocks []*block.Block, _ error) {
	byHash := map[block.Hash]*block.Block{}
	var last *block.Block
	for _, prefix := range s.prefixes(ctx) {
		var history bytes.Buffer
		errWrite := backup.EmptySurvey(s).WriteHistory(ctx, &history, prefix, s.key)
		last = nil
		errRead := archive.ReadHistory(&history, func(b block.Final) error {
			if byHash[b.Block.Hash()] = b.Block; last == nil {
				last = b.Block
			}
			return nil
		})
		if err := errors.Join(errWrite, errRead); err != nil {
			return nil, err
		}
	}
	for b := last; b != nil && b.Header.Height >= from; b = byHash[b.Header.Parent] {
		blocks = append(blocks, b)
	}
	return blocks, nil
}

// restoreRandomPoint restores the last saved block, or a random height or time, and writes the resulting state to w.
func (d *restoreScenario) restoreRandomPoint(ctx context.Context, w io.Writer) (*backup.Restore, error) {
	blocks, err := d.store.savedChain(ctx, d.store.pruneStates(d.rng))
	if err != nil {
		return nil, err
	}
	o := backup.RestoreOptions{From: slices.Max(d.store.prefixes(ctx))}
	want := d.rng.IntN(len(blocks))
	switch header := blocks[want].Header; d.rng.IntN(3) {
	case 0:
		want = 0
	case 1:
		o.To.Height = header.Height
	default:
		o.To.Time = time.UnixMilli(header.TimeMs)
		want = slices.IndexFunc(blocks, func(b *block.Block) bool { return b.Header.TimeMs == header.TimeMs })
	}
	r, err := d.confirmRestore(ctx, o, blocks[want], w)
	if e, ok := errors.AsType[*backup.IncompleteError](err); ok && strings.Contains(e.Error(), "complete an upgrade") {
		o.To = backup.Target{Height: e.Reached}
		want++
		r, err = d.confirmRestore(ctx, o, blocks[want], w)
	}
	if err != nil {
		return nil, err
	}
	d.logf("the operator restores block %d of %s from %s: %q", r.Block.Header.Height, o.From, r.Base.Name, r.Notes)
	if r.Block.Hash() != blocks[want].Hash() {
		return nil, fmt.Errorf("the restore to %+v ends with block %d (%v), not with block %d (%v)", o.To,
			r.Block.Header.Height, r.Block.Hash(), blocks[want].Header.Height, blocks[want].Hash())
	}
	return r, checkUndoneList(ctx, r, blocks[:want])
}

// confirmRestore runs a restore, and responds to each refusal like an operator who wants the given block: it accepts a
// revoked key, and follows the command that is offered for that block. It gives up if a refusal is repeated.
func (d *restoreScenario) confirmRestore(ctx context.Context, o backup.RestoreOptions, want *block.Block, w io.Writer,
) (*backup.Restore, error) {
	for seen := map[string]bool{}; ; {
		r, err := d.runRestore(ctx, o, w)
		if err == nil || seen[err.Error()] {
			return r, err
		}
		seen[err.Error()] = true
		if errors.Is(err, backup.ErrRevoked) {
			o.AcceptRevoked = true
			continue
		}
		refusal, ok := errors.AsType[*backup.ChoiceError](err)
		if !ok || errors.Is(err, backup.ErrOutOfRange) || errors.Is(err, backup.ErrUndone) {
			return nil, err
		}
		d.logf("the restore to %v needs a choice among %q: %v", o.To, refusal.Choices, err)
		for _, c := range refusal.Choices {
			if c.From == o.From && c.To.Hash == want.Hash().String()[:16] {
				o.To, o.AcceptUpgrade = c.To, c.Force == "upgrade"
			}
		}
	}
}

// checkUndoneList checks that a restore lists every transaction of the undone blocks, which are given highest first.
func checkUndoneList(ctx context.Context, r *backup.Restore, undone []*block.Block) error {
	var list bytes.Buffer
	if _, err := r.WriteUndone(ctx, &list); err != nil {
		return err
	}
	for _, b := range slices.Backward(undone) {
		for _, tx := range b.Txs {
			if line, _ := list.ReadString('\n'); !strings.Contains(line, tx.Hash().String()) {
				return fmt.Errorf("the undone transaction %v of block %d is listed as %q", tx.Hash(), b.Header.Height,
					line)
			}
		}
	}
	return nil
}

// runRestore runs the equivalent of `restore` on the operator's workstation.
func (d *restoreScenario) runRestore(ctx context.Context, o backup.RestoreOptions, w io.Writer,
) (*backup.Restore, error) {
	survey, err := backup.NewSurvey(ctx, d.store, d.store.key.Source)
	if err != nil {
		return nil, err
	}
	o.Key, o.Apps = d.store.key, d.apps()
	r, err := survey.PlanRestore(ctx, o)
	if err != nil {
		return nil, err
	}
	scratch := &backup.Scratch{Dir: dataDir, FS: simulated.NewDisk(rand.New(rand.NewPCG(0, 0)))}
	if err = errors.Join(r.Run(ctx, scratch, w), scratch.Close()); err == nil && len(survey.Faults) > 0 {
		err = fmt.Errorf("faults in the backup store: %q", survey.Faults)
	}
	return r, err
}

// checkStaysUndone checks that after a rollback, a restore of the old prefix does not bring the undone blocks back.
func (d *restoreScenario) checkStaysUndone(ctx context.Context, r *backup.Restore, prefix string) {
	if r.Block.Header.Height == r.LastSaved {
		return
	}
	o := backup.RestoreOptions{From: prefix, Trust: backup.Trust{AcceptRevoked: true}}
	if _, err := d.runRestore(ctx, o, io.Discard); !errors.Is(err, backup.ErrUndone) {
		d.reportProblem("F10: after a rollback to block %d, another restore returns %v", r.Block.Header.Height, err)
	}
}
