package server

import (
	"context"
	"net/http"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

const (
	// defaultWithdrawals and maxWithdrawals are the default and the maximum for ?limit when listing withdrawals.
	defaultWithdrawals = 100
	maxWithdrawals     = 1000
)

// Bridges serves the API's bridge queries. *bridge.service implements it. Reads are linearizable unless local is true.
// If a request is rejected, an [*api.Error] gives the reason.
type Bridges interface {
	// Bridges returns all bridges of the chain.
	Bridges(ctx context.Context, local bool) (api.Bridges, error)
	// Withdrawals lists a bridge's open withdrawals. Withdrawal returns a single withdrawal, whether open or closed.
	Withdrawals(ctx context.Context, bridge string, q api.WithdrawalQuery, local bool) (api.Withdrawals, error)
	Withdrawal(ctx context.Context, bridge string, id uint64, local bool) (api.Withdrawal, error)
	// Payout is like Withdrawal, but takes a payout id. It also reports a payout that matches no withdrawal.
	Payout(ctx context.Context, bridge string, id block.Hash, local bool) (api.Withdrawal, error)
}

// SetBridges connects the server to the node's bridge module. Call it before Start.
func (s *Server) SetBridges(b Bridges) { s.bridges = b }

const noBridgeModule = "this node runs without the bridge module"

// withBridges wraps handle so that it responds with 404 if the node runs without the bridge module.
func (s *Server) withBridges(handle handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if s.bridges == nil {
			return apierror.NotFound(noBridgeModule)
		}
		return handle(w, r)
	}
}

// getBridges handles GET /v1/bridges.
func (s *Server) getBridges(w http.ResponseWriter, r *http.Request) error {
	return serveRead(s, w, r, func(ctx context.Context, local bool) (api.Bridges, error) {
		switch {
		case s.bridges != nil:
			return s.bridges.Bridges(ctx, local)
		case s.cfg.HasModules:
			return api.Bridges{}, apierror.Unavailable(noBridgeModule)
		}
		return api.Bridges{Height: s.backend.Latest(ctx), Bridges: []api.Bridge{}}, nil
	})
}

// getWithdrawals handles GET /v1/bridges/{name}/withdrawals?after=ID&limit=N&tx=HASH.
func (s *Server) getWithdrawals(w http.ResponseWriter, r *http.Request) error {
	args := r.URL.Query()
	limit, err := limitParam(args, defaultWithdrawals, maxWithdrawals)
	if err != nil {
		return err
	}
	q := api.WithdrawalQuery{Limit: limit}
	if text := args.Get("after"); text != "" {
		if q.After, err = strconv.ParseUint(text, 10, 64); err != nil {
			return apierror.Malformed("after: " + quote(text) + " is not a valid withdrawal ID")
		}
	}
	if text := args.Get("tx"); text != "" {
		hash, err := block.ParseHash(text)
		if err != nil {
			return apierror.Malformed("tx: " + quote(text) + " is not a valid transaction hash")
		}
		q.Tx = &hash
	}
	return serveRead(s, w, r, func(ctx context.Context, local bool) (api.Withdrawals, error) {
		return s.bridges.Withdrawals(ctx, r.PathValue("name"), q, local)
	})
}

// getWithdrawal handles GET /v1/bridges/{name}/withdrawals/{id}.
func (s *Server) getWithdrawal(w http.ResponseWriter, r *http.Request) error {
	id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
	if err != nil {
		return apierror.Malformed("id: " + quote(r.PathValue("id")) + " is not a valid withdrawal ID")
	}
	return serveRead(s, w, r, func(ctx context.Context, local bool) (api.Withdrawal, error) {
		return s.bridges.Withdrawal(ctx, r.PathValue("name"), id, local)
	})
}

// getPayout handles GET /v1/bridges/{name}/payouts/{id}.
func (s *Server) getPayout(w http.ResponseWriter, r *http.Request) error {
	id, err := block.ParseHash(r.PathValue("id"))
	if err != nil {
		return apierror.Malformed("id: " + quote(r.PathValue("id")) + " is not a valid payout ID")
	}
	return serveRead(s, w, r, func(ctx context.Context, local bool) (api.Withdrawal, error) {
		return s.bridges.Payout(ctx, r.PathValue("name"), id, local)
	})
}
