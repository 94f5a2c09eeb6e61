package operator

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

// checkBlockZero returns the hash of the block 0 that the node would start with, or zero if that is unknown. It returns
// an error if the node could not obtain that block, and warnings about the "block0" section of the genesis file.
func (b *Binary) checkBlockZero(ctx context.Context, files *config.Node) (_ block.Hash, warnings []string, _ error) {
	paths := files.Config.Paths()
	executor, err := statemachine.New(files.Genesis, b.Apps...)
	if _, statErr := os.Stat(filepath.Join(paths.DataDir, blockstore.PermissionFile)); statErr == nil {
		executor, err = b.Executor(files.Genesis) // bootstrapping a chain requires the code of its first version
	}
	if err != nil {
		return block.Hash{}, nil, err
	}
	source := executor.GenesisSource()
	stored := readStoredChain(ctx, paths.DataDir, source)
	zero, err := executor.BlockZero(StoppedDir(paths.DataDir))
	if files.Genesis.BlockZero.Source == source && err == nil {
		if stored.height > 0 && stored.zero != nil && stored.zero.Hash() != zero.Hash() {
			return block.Hash{}, nil, fmt.Errorf(`the "block0" section contradicts block 0 in %s: set "block0": %v`,
				paths.DataDir, chain.BlockZeroRecord{Source: source, StateRoot: stored.zero.Header.StateRoot})
		}
		if stored.running && stored.height > 0 && stored.genesis != zero.Hash() {
			return zero.Hash(), []string{paths.Genesis + " does not describe block 0 of the running node, which " +
				"would not start again with this file"}, nil
		}
		return zero.Hash(), b.checkGenesisFunction(files), nil
	}
	if err != nil && !stored.running && !errors.Is(err, statemachine.ErrNoCode) {
		return block.Hash{}, nil, err // the node would fail in the same way
	}
	edited := paths.Genesis + " was written or edited by hand"
	// The application's Genesis function may have changed since the chain started, so we trust its result only if it
	// matches the block 0 that the node has stored.
	if files.Config.HasData() && (err != nil || zero.Hash() != stored.genesis) {
		if stored.zero == nil && !stored.running && err == nil && !stored.genesis.IsZero() {
			return zero.Hash(), []string{edited + ", and differs from the file that the data directory was created " +
				"with"}, nil
		}
		return block.Hash{}, []string{edited + `, and this binary cannot confirm that the file describes the node's ` +
			`block 0: set the "block0" section that the node logs at startup`}, nil
	}
	if err != nil {
		return block.Hash{}, nil, err
	}
	warning := fmt.Sprintf(`%s: set "block0": %v in every copy, so that new nodes can still join after the `+
		"application has changed", edited, chain.BlockZeroRecord{Source: source, StateRoot: zero.Header.StateRoot})
	if stored.height == 0 {
		warning += "; if the chain has already started, take the section from a node that has blocks instead"
	}
	return zero.Hash(), []string{warning}, nil
}

// checkGenesisFunction returns a warning if this binary contains the chain's first version, but that version's Genesis
// function does not produce the state recorded in the genesis file.
func (b *Binary) checkGenesisFunction(files *config.Node) []string {
	g := *files.Genesis
	err := statemachine.RecordBlockZero(&g, b.Apps...)
	if errors.Is(err, statemachine.ErrNoCode) || err == nil && g.BlockZero == files.Genesis.BlockZero {
		return nil
	}
	return []string{fmt.Sprintf(`the application's Genesis function does not produce the state that the "block0" `+
		"section of %s records (the function has changed since `init`, or the file was tampered with), so this node "+
		"cannot start a new chain, and can join only from a stored state", files.Config.Paths().Genesis)}
}

// storedChain describes the chain in a data directory. It is zero if the directory is empty or unreadable.
type storedChain struct {
	running bool
	height  block.Height
	genesis block.Hash
	zero    *block.Block // set only if the node is stopped, and its block 0 was built from the given source
}

func readStoredChain(ctx context.Context, dataDir string, source [32]byte) (c storedChain) {
	r, err := blockstore.OpenPreview(nil, dataDir)
	if errors.Is(err, blockstore.ErrInUse) {
		s, _ := admin.Status(ctx, dataDir) // on error, the height and genesis hash stay unknown
		return storedChain{running: true, height: s.Height, genesis: s.Genesis}
	}
	if err != nil {
		return c
	}
	defer r.Close() //nolint:errcheck // only read from
	if zero, err := r.Block(0); err == nil {
		c.height, c.genesis = r.Committed().Height, zero.Hash()
		c.zero, _ = r.GenesisFrom(source) // `block verify` reports corruption
	}
	return c
}
