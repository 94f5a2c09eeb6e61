package server

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

const (
	// defaultWithdrawals is the number of withdrawals without a limit in the query, and maxWithdrawals the largest one.
	defaultWithdrawals = 100
	maxWithdrawals     = 1000
	// countPause is the time without a count after one, as a multiple of its duration.
	countPause = 3
)

// Bridges answers the requests about bridges. *bridge.Service implements it. An [*api.Error] names the reason of a
// refusal. A read is linearizable unless local is true.
type Bridges interface {
	// Bridges returns all bridges of the chain.
	Bridges(ctx context.Context, local bool) (api.Bridges, error)
	// BridgeCount sums up the assets of a bridge in all accounts.
	BridgeCount(ctx context.Context, bridge string, local bool) (api.BridgeCount, error)
	// Withdrawals returns open withdrawals of a bridge, and Withdrawal one of any state.
	Withdrawals(ctx context.Context, bridge string, q api.WithdrawalQuery, local bool) (api.Withdrawals, error)
	Withdrawal(ctx context.Context, bridge string, id uint64, local bool) (api.Withdrawal, error)
	// Deposit returns the state of the deposit in a transaction of the external chain.
	Deposit(ctx context.Context, b *api.Bridge, tx block.Hash) (api.Deposit, error)
	// ExternalTx returns the transaction of the external chain that has closed a withdrawal.
	ExternalTx(ctx context.Context, b *api.Bridge, w *api.Withdrawal) (string, error)
	// Statement returns the approver's signature of a block that it has executed. Height 0 selects the newest one.
	Statement(h block.Height) (api.Statement, error)
}

// SetBridges gives the server the bridge module of its node. Call it before Start.
func (s *Server) SetBridges(b Bridges) { s.bridges = b }

const noBridgeModule = "this node runs without the bridge module"

// withBridges returns a handler that refuses the request on a node without the bridge module.
func (s *Server) withBridges(handle handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		if s.bridges == nil {
			return api.NotFound(noBridgeModule)
		}
		return handle(w, r)
	}
}

// getBridges answers GET /v1/bridges.
func (s *Server) getBridges(w http.ResponseWriter, r *http.Request) error {
	return answerRead(s, w, r, func(ctx context.Context, local bool) (api.Bridges, error) {
		switch {
		case s.bridges != nil:
			return s.bridges.Bridges(ctx, local)
		case s.cfg.HasModules:
			return api.Bridges{}, api.Unavailable(noBridgeModule)
		}
		return api.Bridges{Height: s.backend.Latest(ctx), Bridges: []api.Bridge{}}, nil
	})
}

// getBridgeCount answers GET /v1/bridges/{name}/count. A count reads all accounts. So one runs at a time, and
// counts take at most a quarter of one core.
func (s *Server) getBridgeCount(w http.ResponseWriter, r *http.Request) error {
	return answerRead(s, w, r, func(ctx context.Context, local bool) (api.BridgeCount, error) {
		free, err := s.counts.Take(ctx)
		if err != nil {
			return api.BridgeCount{}, err
		}
		defer func(begun time.Time) { time.AfterFunc(countPause*time.Since(begun), free) }(time.Now())
		return s.bridges.BridgeCount(ctx, r.PathValue("name"), local)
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
		return s.bridges.Withdrawals(ctx, r.PathValue("name"), q, local)
	})
}

// getWithdrawal answers GET /v1/bridges/{name}/withdrawals/{id}.
func (s *Server) getWithdrawal(w http.ResponseWriter, r *http.Request) error {
	id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
	if err != nil {
		return api.Malformed("id: " + quote(r.PathValue("id")) + " is not the id of a withdrawal")
	}
	return answerRead(s, w, r, func(ctx context.Context, local bool) (api.Withdrawal, error) {
		out, err := s.bridges.Withdrawal(ctx, r.PathValue("name"), id, local)
		if err == nil {
			s.addExternalTx(ctx, r, &out)
		}
		return out, err
	})
}

// findBridge returns the bridge in the path of a request.
func (s *Server) findBridge(ctx context.Context, r *http.Request, local bool) (*api.Bridge, error) {
	all, err := s.bridges.Bridges(ctx, local)
	if err != nil {
		return nil, err
	}
	for i := range all.Bridges {
		if all.Bridges[i].Name == r.PathValue("name") {
			return &all.Bridges[i], nil
		}
	}
	return nil, api.NotFound("the chain has no such bridge")
}

// getDeposit answers GET /v1/bridges/{name}/deposits/{tx}.
func (s *Server) getDeposit(w http.ResponseWriter, r *http.Request) error {
	tx, err := block.ParseHash(strings.TrimPrefix(r.PathValue("tx"), "0x"))
	if err != nil {
		return api.Malformed("tx: " + quote(r.PathValue("tx")) + " is not the hash of a transaction")
	}
	return answerRead(s, w, r, func(ctx context.Context, local bool) (api.Deposit, error) {
		b, err := s.findBridge(ctx, r, local)
		if err != nil {
			return api.Deposit{}, err
		}
		return s.bridges.Deposit(ctx, b, tx)
	})
}

// addExternalTx adds the transaction to a closed withdrawal if this node can find it. The rest of the answer does not
// depend on a provider.
func (s *Server) addExternalTx(ctx context.Context, r *http.Request, w *api.Withdrawal) {
	if w.ExternalBlock == 0 {
		return
	}
	if b, err := s.findBridge(ctx, r, true); err == nil {
		w.ExternalTx, _ = s.bridges.ExternalTx(ctx, b, w)
	}
}

// getStatement answers GET /v1/approver/statement?height=N.
func (s *Server) getStatement(w http.ResponseWriter, r *http.Request) error {
	h, err := heightParam(r.URL.Query(), "height")
	if err != nil {
		return err
	}
	statement, err := s.bridges.Statement(h)
	return s.router.reply(w, statement, err)
}
