package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// startPosition returns the last block that a subscriber already has, after which the stream starts. This is the block
// given in Last-Event-ID or ?after, otherwise the block before ?from, otherwise the latest final block. The hash is
// zero if ?from is a future height, or if the subscriber watches the cluster on a node that is on an abandoned fork.
func (s *Server) startPosition(r *http.Request, query url.Values, watched bool) (p api.StreamPosition, err error) {
	ctx := r.Context()
	if query.Has("after") && query.Has("from") {
		return p, apierror.Malformed("the after and from parameters cannot be combined")
	}
	// The header takes precedence, because a browser's EventSource reconnects with the original URL.
	if text := cmp.Or(r.Header.Get("Last-Event-ID"), query.Get("after")); text != "" {
		if err := p.UnmarshalText([]byte(text)); err != nil {
			return p, apierror.Malformed(quote(text) + " is " + err.Error())
		}
		return p, s.checkPosition(ctx, p)
	}
	if !query.Has("from") {
		status := s.backend.Status() // does not read a block, so the status page also works on a halted node
		p.Height = status.Height
		// Never hand out a position on an abandoned fork. It would later cause a chain_replaced error for a subscriber
		// that has not lost anything.
		if err := s.backend.CheckFork(); err == nil {
			p.Hash = status.TipHash
		} else if !watched {
			return p, err
		}
		return p, nil
	}
	from, err := heightParam(query, "from")
	if err != nil {
		return p, err
	}
	if from == 0 {
		return p, apierror.Malformed("from: must be at least 1, because block 0 has no events")
	}
	return s.positionAt(ctx, from-1)
}

// checkPosition returns [apierror.ChainReplaced] if p is not on the chain. On a mismatch, the node first catches up and
// checks again, because the subscriber may have come from a node that is further ahead, or this node may itself be on
// the old chain.
func (s *Server) checkPosition(ctx context.Context, p api.StreamPosition) error {
	if local, err := s.positionAt(ctx, p.Height); err != nil || local == p {
		return err
	}
	catchingUp, cancel := context.WithTimeout(ctx, s.cfg.QueryTimeout)
	defer cancel()
	if _, err := s.backend.ConsistentState(catchingUp); err != nil {
		return err
	}
	if local, err := s.positionAt(ctx, p.Height); err != nil || local == p {
		return err
	}
	return apierror.ChainReplaced(p)
}

// positionAt returns the position of block h, with a zero hash if this node has not reached h. It returns a 404 if the
// block after h is pruned. Block h itself may be pruned, because the next block contains its hash.
func (s *Server) positionAt(ctx context.Context, h block.Height) (api.StreamPosition, error) {
	p := api.StreamPosition{Height: h}
	latest := s.backend.Latest(ctx)
	if h > latest {
		return p, nil
	}
	read := min(h+1, latest)
	err := s.withBlock(ctx, read, func(f block.Final) error {
		if p.Hash = f.Block.Header.Parent; read == h {
			p.Hash = f.Block.Hash()
		}
		return nil
	})
	if errors.Is(err, apierror.ErrNotFound) {
		return p, apierror.NotFound(fmt.Sprintf("block %d is pruned on this node", read))
	}
	return p, err
}
