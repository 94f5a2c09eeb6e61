package server

import (
	"context"
	"net/http"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// getIdempotencyKey handles GET /v1/accounts/{pubkey}/idempotency-keys/{key...}. It responds with 200 even if the key
// is unused, so that the response can prove it and is not mistaken for a proxy's 404.
func (s *Server) getIdempotencyKey(w http.ResponseWriter, r *http.Request) error {
	account, err := parseAccount(r)
	if err != nil {
		return err
	}
	key := r.PathValue("key")
	if err := statemachine.CheckIdempotencyKey(key); err != nil {
		return apierror.Malformed(err.Error())
	}
	proof, err := parseBool(r.URL.Query(), "proof")
	if err != nil {
		return err
	}
	return serveRead(s, w, r, func(ctx context.Context, local bool) (api.KeyLookup, error) {
		entry, err := s.backend.StateEntry(ctx, statemachine.KeyRecordKey(chain.PublicKey(account), key), local, proof)
		lookup := api.KeyLookup{Account: account, IdempotencyKey: key, Height: entry.Height, Proof: entry.Proof}
		if err != nil || !entry.Present {
			return lookup, err
		}
		record, err := api.DecodeKeyRecord(entry.Value)
		lookup.Record = &record
		return lookup, err
	})
}
