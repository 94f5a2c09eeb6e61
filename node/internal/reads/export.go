package reads

import (
	"context"
	"errors"
	"io"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/wait"
)

// Export writes an archive of final blocks, and with state set the state of the first one, see package archive. No
// stored state is pruned in the meantime. Without a range it first stores the newest state, so that an import has to
// execute next to nothing.
func (r *Reader) Export(ctx context.Context, w io.Writer, from, to block.Height, state bool) error {
	for h := r.cfg.Final.Height(); state && from == 0 && to == 0; {
		if cp, _ := r.cfg.Store.Checkpoint(); cp.Height >= h {
			break
		}
		if r.cfg.Final.StoreState(); !wait.Sleep(ctx, indexRetry) {
			return ctx.Err()
		}
	}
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
