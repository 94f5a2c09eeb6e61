package server

import (
	"context"
	"net/http"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// BridgeRoles answers the requests that need a listener, an approver or a submitter. An [*Error] names the reason of a
// refusal.
type BridgeRoles interface {
	// Deposit returns the state of the deposit in a transaction of the external chain.
	Deposit(ctx context.Context, b *api.Bridge, tx block.Hash) (api.Deposit, error)
	// ExternalTx returns the transaction of the external chain that has closed a withdrawal.
	ExternalTx(ctx context.Context, b *api.Bridge, w *api.Withdrawal) (string, error)
	// Statement returns the approver's signature of a block that it has executed. Height 0 selects the newest one.
	Statement(h block.Height) (api.Statement, error)
}

// SetBridgeRoles gives the server the roles of its node. Call it before Start.
func (s *Server) SetBridgeRoles(roles BridgeRoles) { s.roles = roles }

// findBridge returns the bridge in the path of a request.
func (s *Server) findBridge(ctx context.Context, r *http.Request, local bool) (*api.Bridge, error) {
	all, err := s.backend.Bridges(ctx, local)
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
	if s.roles == nil {
		return api.NotFound("this node does not read the external chain: ask a listener, an approver or a submitter")
	}
	return answerRead(s, w, r, func(ctx context.Context, local bool) (api.Deposit, error) {
		b, err := s.findBridge(ctx, r, local)
		if err != nil {
			return api.Deposit{}, err
		}
		return s.roles.Deposit(ctx, b, tx)
	})
}

// addExternalTx adds the transaction to a closed withdrawal if this node can find it. The rest of the answer does not
// depend on a provider.
func (s *Server) addExternalTx(ctx context.Context, r *http.Request, w *api.Withdrawal) {
	if s.roles == nil || w.ExternalBlock == 0 {
		return
	}
	if b, err := s.findBridge(ctx, r, true); err == nil {
		w.ExternalTx, _ = s.roles.ExternalTx(ctx, b, w)
	}
}

// getStatement answers GET /v1/approver/statement?height=N.
func (s *Server) getStatement(w http.ResponseWriter, r *http.Request) error {
	h, err := heightParam(r.URL.Query(), "height")
	if err != nil {
		return err
	}
	if s.roles == nil {
		return api.NotFound("this node is no approver")
	}
	statement, err := s.roles.Statement(h)
	return s.router.reply(w, statement, err)
}
