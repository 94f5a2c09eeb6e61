package server

import (
	"context"
	"net/http"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// getKeys handles GET /v1/keys, using this node's latest final state.
func (s *Server) getKeys(w http.ResponseWriter, _ *http.Request) error {
	s.router.writeJSON(w, http.StatusOK, api.NewKeys(s.backend.Status().Genesis, s.backend.Signers()))
	return nil
}

// getKeys handles GET /keys.
func (a *Admin) getKeys(w http.ResponseWriter, _ *http.Request) error {
	a.router.writeJSON(w, http.StatusOK, api.NewKeys(a.backend.Status().Genesis, a.backend.Signers()))
	return nil
}

// postPrepare handles POST /keys/prepare. It generates a new processor key and responds with the rotation request for
// that key.
func (a *Admin) postPrepare(w http.ResponseWriter, r *http.Request) error {
	var req adminapi.PrepareRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	if a.backend.KeyRotator == nil {
		return notMemberError()
	}
	prepared, err := a.backend.PrepareRotation(req.Root)
	return a.router.reply(w, prepared, err)
}

// postRotate handles POST /keys/rotate. It rotates the processor key and responds with the updated keys.
func (a *Admin) postRotate(w http.ResponseWriter, r *http.Request) error {
	var req adminapi.RotationRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	if a.backend.KeyRotator == nil {
		return notMemberError()
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTimeout)
	defer cancel()
	if err := a.backend.RotateProcessor(ctx, req.Grant, req.Force); err != nil {
		return err
	}
	a.log.Info().Stringer("key", req.Grant.PublicKey).Msg("rotated processor key at operator's request")
	return a.getKeys(w, r)
}
