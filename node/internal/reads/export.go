package reads

import (
	"context"
	"errors"
	"io"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/api"
)

// Export writes an archive of final blocks, and with state set the state of the first one, see package archive. No
// stored state is pruned in the meantime.
func (r *Reader) Export(ctx context.Context, w io.Writer, from, to block.Height, state bool) error {
	if state {
		defer r.cfg.Final.HoldStates()()
	}
	written, err := archive.Export(ctx, w, r.cfg.Store, r.Signers(), archive.Range{From: from, To: to, State: state})
	r.cfg.Repairer.Report(err) // the next export finds the damage repaired
	switch {
	case err == nil || written.Bytes > 0:
	case errors.Is(err, archive.ErrNothing):
		return api.NotFound(err.Error())
	case errors.Is(err, blockstore.ErrPruned):
		return api.Gone(err.Error())
	case errors.Is(err, archive.ErrNoState):
		return api.Rejected(err.Error())
	}
	return err
}
