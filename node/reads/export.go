package reads

import (
	"context"
	"errors"
	"io"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/archive"
)

// Export writes an archive of final blocks, and with state set the state of the first one, see package archive. No
// stored state is pruned in the meantime.
func (r *Reader) Export(ctx context.Context, w io.Writer, from, to block.Height, state bool) error {
	if state {
		defer r.cfg.Final.HoldStates()()
	}
	started := &startedWriter{w: w}
	_, err := archive.Export(ctx, started, r.cfg.Store, r.Signers(), archive.Range{From: from, To: to, State: state})
	switch {
	case err == nil || started.begun:
	case errors.Is(err, archive.ErrNothing):
		return &api.Error{Status: 404, Code: wire.CodeNotFound, Message: err.Error()}
	case errors.Is(err, blockstore.ErrPruned):
		return &api.Error{Status: 410, Code: wire.CodeGone, Message: err.Error()}
	case errors.Is(err, archive.ErrNoState):
		return &api.Error{Status: 422, Code: wire.CodeRejected, Message: err.Error()}
	}
	return err
}

// startedWriter records whether anything was written.
type startedWriter struct {
	w     io.Writer
	begun bool
}

func (s *startedWriter) Write(b []byte) (int, error) {
	s.begun = true
	return s.w.Write(b)
}
