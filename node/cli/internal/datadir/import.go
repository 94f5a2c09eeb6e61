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
	"github.com/baton-ha/baton/node/internal/archive"
)

// Import fills an empty data directory, or resumes an interrupted import. The read callback feeds the data to the
// importer, which verifies all of it.
func (d Dir) Import(ctx context.Context, read func(*archive.Importer) error) (s archive.Summary, err error) {
	executor, err := statemachine.New(d.Genesis, d.Binary.Apps...)
	if err != nil {
		return s, err
	}
	store, err := blockstore.Open(blockstore.Options{Dir: d.Path, Logger: zerolog.Nop()})
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, store.Close(), host.RestoreOwner(d.Path)) }()
	c := config.DefaultConfig()
	im, err := archive.NewImporter(ctx, store, executor, c.Sections())
	if err != nil {
		return s, err
	}
	if err := read(im); errors.Is(err, statemachine.ErrNondeterministic) {
		return s, fmt.Errorf("%w: create an export with `block export --state` on a running node", err)
	} else if err != nil {
		if im.Height() > 0 {
			return s, fmt.Errorf("%w; %s has blocks up to %d: import a complete file of the same chain",
				err, d.Path, im.Height())
		}
		return s, err
	}
	return im.Finish()
}
