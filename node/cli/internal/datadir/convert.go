package datadir

import (
	"context"
	"errors"
	"fmt"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
)

// Convert converts the directory to the current format, and reports whether that was necessary. The directory must
// belong to d's chain. Unless force is true, this binary must also be able to load that chain, and owner, if it is not
// nil, must be able to start with the directory.
func (d Dir) Convert(ctx context.Context, owner *config.Node, force bool) (converted bool, err error) {
	if blockstore.IsDatabaseMissing(d.Path) {
		return false, fmt.Errorf("%s is not a data directory: use the data_dir of a node, which contains the file "+
			"`journal`", d.Path)
	}
	c := blockstore.Conversion{
		Check:    d.checkSameChain,
		Progress: func(text string) { progress.Reportf(ctx, "%s", text) },
	}
	if !force {
		c.Check = func(r *blockstore.Reader) error { return d.checkUsable(ctx, owner, r) }
	}
	converted, err = blockstore.Convert(ctx, blockstore.Options{Dir: d.Path, Logger: zerolog.Nop()}, c)
	if errors.Is(err, blockstore.ErrInUse) {
		return false, fmt.Errorf("%w; stop the node first", err)
	}
	return converted, errors.Join(err, host.RestoreOwner(d.Path))
}

// checkSameChain returns an error if r is known to contain another chain than the genesis file describes.
func (d Dir) checkSameChain(r *blockstore.Reader) error {
	if err := d.checkGenesis(r); !r.Empty() && !errors.Is(err, statemachine.ErrNoCode) {
		return err
	}
	return nil
}

func (d Dir) checkUsable(ctx context.Context, owner *config.Node, r *blockstore.Reader) error {
	// A node refuses an unfinished import, but the import can continue only in a converted directory.
	if owner != nil && r.ImportState() != blockstore.Importing {
		return d.Binary.DirCheck(owner)(ctx, r)
	}
	executor, err := statemachine.New(d.Genesis, d.Binary.Apps...)
	if err != nil {
		return err
	}
	defaults := config.DefaultConfig()
	return execution.CheckRestore(ctx,
		execution.Config{Sections: defaults.Sections(), Executor: executor, MayObserve: true}, r)
}
