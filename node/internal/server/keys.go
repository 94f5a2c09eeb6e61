package server

import (
	"context"
	"net/http"

	"github.com/baton-ha/baton/node/api"
)

// getKeys answers GET /v1/keys from this node's newest final state.
func (s *Server) getKeys(w http.ResponseWriter, _ *http.Request) error {
	s.router.writeJSON(w, http.StatusOK, api.NewKeys(s.backend.Status().Genesis, s.backend.Signers()))
	return nil
}

// getKeys answers GET /keys.
func (a *Admin) getKeys(w http.ResponseWriter, _ *http.Request) error {
	a.router.writeJSON(w, http.StatusOK, api.NewKeys(a.backend.Status().Genesis, a.backend.Signers()))
	return nil
}

// postPrepare answers POST /keys/prepare with the request for a new key.
func (a *Admin) postPrepare(w http.ResponseWriter, r *http.Request) error {
	var req api.PrepareRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	prepared, err := a.backend.PrepareRotation(req.Root)
	return a.router.reply(w, prepared, err)
}

// postRotate answers POST /keys/rotate with the keys after the rotation.
func (a *Admin) postRotate(w http.ResponseWriter, r *http.Request) error {
	var req api.RotationRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTime)
	defer cancel()
	if err := a.backend.RotateProcessor(ctx, req.Grant, req.Force); err != nil {
		return err
	}
	a.log.Info().Stringer("key", req.Grant.PublicKey).Msg("processor key replaced on request")
	return a.getKeys(w, r)
}
