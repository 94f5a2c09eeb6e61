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

// Convert converts the directory to the current format, and reports whether that was necessary. Unless force is true,
// it first checks that this binary can load the chain. If owner is not nil, that node must also be able to start with
// the directory.
func (d Dir) Convert(ctx context.Context, owner *config.Node, force bool) (converted bool, err error) {
	c := blockstore.Conversion{Progress: func(text string) { progress.Reportf(ctx, "%s", text) }}
	if !force {
		c.Check = func(r *blockstore.Reader) error { return d.checkUsable(ctx, owner, r) }
	}
	converted, err = blockstore.Convert(ctx, blockstore.Options{Dir: d.Path, Logger: zerolog.Nop()}, c)
	if errors.Is(err, blockstore.ErrInUse) {
		return false, fmt.Errorf("%w; stop the node first", err)
	}
	return converted, errors.Join(err, host.RestoreOwner(d.Path))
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
