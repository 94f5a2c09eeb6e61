package server

import (
	"context"
	"net/http"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

const (
	// defaultWithdrawals is the number of withdrawals without a limit in the query, and maxWithdrawals the largest one.
	defaultWithdrawals = 100
	maxWithdrawals     = 1000
)

// getBridges answers GET /v1/bridges.
func (s *Server) getBridges(w http.ResponseWriter, r *http.Request) error {
	return answerRead(s, w, r, s.backend.Bridges)
}

// getBridgeCount answers GET /v1/bridges/{name}/count.
func (s *Server) getBridgeCount(w http.ResponseWriter, r *http.Request) error {
	return answerRead(s, w, r, func(ctx context.Context, local bool) (api.BridgeCount, error) {
		return s.backend.BridgeCount(ctx, r.PathValue("name"), local)
	})
}

// getWithdrawals answers GET /v1/bridges/{name}/withdrawals?after=ID&limit=N&tx=HASH.
func (s *Server) getWithdrawals(w http.ResponseWriter, r *http.Request) error {
	args := r.URL.Query()
	limit, err := limitParam(args, defaultWithdrawals, maxWithdrawals)
	if err != nil {
		return err
	}
	q := api.WithdrawalQuery{Limit: limit}
	if text := args.Get("after"); text != "" {
		if q.After, err = strconv.ParseUint(text, 10, 64); err != nil {
			return api.Malformed("after: " + quote(text) + " is not the id of a withdrawal")
		}
	}
	if text := args.Get("tx"); text != "" {
		hash, err := block.ParseHash(text)
		if err != nil {
			return api.Malformed("tx: " + quote(text) + " is not the hash of a transaction")
		}
		q.Tx = &hash
	}
	return answerRead(s, w, r, func(ctx context.Context, local bool) (api.Withdrawals, error) {
		return s.backend.Withdrawals(ctx, r.PathValue("name"), q, local)
	})
}

// getWithdrawal answers GET /v1/bridges/{name}/withdrawals/{id}.
func (s *Server) getWithdrawal(w http.ResponseWriter, r *http.Request) error {
	id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
	if err != nil {
		return api.Malformed("id: " + quote(r.PathValue("id")) + " is not the id of a withdrawal")
	}
	return answerRead(s, w, r, func(ctx context.Context, local bool) (api.Withdrawal, error) {
		out, err := s.backend.Withdrawal(ctx, r.PathValue("name"), id, local)
		if err == nil {
			s.addExternalTx(ctx, r, &out)
		}
		return out, err
	})
}
