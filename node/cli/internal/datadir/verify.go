package datadir

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
)

// Verify checks the whole data directory of a stopped node without modifying it; see [blockstore.VerifyDir]. If
// execute is true, it also re-executes all committed blocks in memory. Corruption is listed in the report. An error
// means that the verification itself could not be carried out.
func (d Dir) Verify(ctx context.Context, keys operator.KeysFile, execute bool) (*blockstore.Report, error) {
	hash, err := d.Binary.GenesisHash(d.Genesis, operator.StoppedDir(d.Path))
	// With ErrNoCode, continue without knowing the hash of block 0.
	if err != nil && !errors.Is(err, statemachine.ErrNoCode) {
		return nil, err
	}
	signers, err := d.mergedSigners(keys)
	if err != nil {
		return nil, err
	}
	report, err := blockstore.VerifyDir(nil, d.Path, &signers, hash, func(h, tip block.Height) error {
		if h < tip {
			progress.Reportf(ctx, "verifying block %d of %d", h, tip)
		} else {
			progress.Reportf(ctx, "verifying the indexes, states and table files")
		}
		return ctx.Err()
	})
	switch {
	case errors.Is(err, blockstore.ErrInUse):
		return nil, fmt.Errorf("%w; stop the node first", err)
	case err != nil:
		return nil, err
	}
	if execute && report.OK() {
		err := d.replayBlocks(ctx)
		if errors.Is(err, statemachine.ErrNoCode) || errors.Is(err, context.Canceled) {
			return nil, err // an old binary or an interruption says nothing about the directory
		}
		if err != nil {
			report.Problems = append(report.Problems, err)
		}
	}
	return &report, nil
}

// mergedSigners combines the processor keys recorded in the directory with those in the --keys file. It ignores an
// unreadable directory, because VerifyDir reports that error.
func (d Dir) mergedSigners(keys operator.KeysFile) (block.Signers, error) {
	r, err := blockstore.OpenReader(nil, d.Path)
	if err != nil {
		return d.Genesis.Signers(), nil
	}
	defer r.Close() //nolint:errcheck // only read from
	zero, err := r.Block(0)
	if err != nil {
		return d.Signers(r), nil
	}
	return keys.Merge(d.Signers(r), zero.Hash())
}

// replayBlocks re-executes the committed blocks, and checks that they produce the recorded state roots.
func (d Dir) replayBlocks(ctx context.Context) (err error) {
	r, err := blockstore.OpenReader(nil, d.Path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	executor, err := d.Binary.Executor(d.Genesis)
	if err != nil {
		return err
	}
	_, st, err := executor.Genesis(r)
	if err != nil {
		return err
	}
	if r.Base() > 1 {
		cps, err := r.Checkpoints()
		if err != nil {
			return err
		}
		// A checkpoint can outlive its block, for example because a reader holds it.
		cps = slices.DeleteFunc(cps, func(cp blockstore.Checkpoint) bool { return cp.Height < r.Base() })
		if len(cps) == 0 {
			return fmt.Errorf("execute: no state is stored at or above block %d, the first stored block", r.Base())
		}
		cp := cps[0]
		b, err := r.Block(cp.Height)
		if err != nil {
			return err
		}
		if st, err = statemachine.LoadState(r, cp.Root, cp.RootNode, cp.Height, cp.Hash, b.Header.TimeMs); err != nil {
			return err
		}
	}
	for h := st.Height() + 1; h <= r.Committed().Height; h++ {
		if err := ctx.Err(); err != nil {
			return err
		}
		progress.Reportf(ctx, "executing block %d of %d", h, r.Committed().Height)
		b, err := r.Block(h)
		if err != nil {
			return err
		}
		next, err := executor.Apply(st, b)
		if statemachine.IsInvalidBlock(err) {
			stored, _ := r.Result(h) // optional: the stored result only adds detail to the diagnosis
			return executor.Diagnose(st, b, stored)
		}
		if err != nil {
			return fmt.Errorf("execute: %w", err)
		}
		st = next
	}
	return nil
}
