package server

import (
	"cmp"
	"context"
	"net/http"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/apierror"
)

// defaultMapPage is the number of map entries returned if the query does not set ?limit.
const defaultMapPage = 100

// getMaps handles GET /v1/maps.
func (s *Server) getMaps(w http.ResponseWriter, r *http.Request) error {
	at, err := parseReadAt(r.URL.Query())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.QueryTimeout)
	defer cancel()
	maps, err := s.backend.Maps(ctx, at)
	return s.router.reply(w, maps, err)
}

// getMap handles GET /v1/maps/{name...}. It responds with a page or, for ?key, with one entry. The status is 200 even
// if that entry does not exist.
func (s *Server) getMap(w http.ResponseWriter, r *http.Request) error {
	name, query := r.PathValue("name"), r.URL.Query()
	at, badAt := parseReadAt(query)
	proof, badProof := parseBool(query, "proof")
	limit, badLimit := limitParam(query, defaultMapPage, chain.MaxPage)
	if err := cmp.Or(badAt, badProof, badLimit); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.QueryTimeout)
	defer cancel()
	switch {
	case query.Has("key") && (query.Has("cursor") || query.Has("limit")):
		return apierror.Malformed("the key parameter cannot be combined with cursor or limit")
	case query.Has("key"):
		entry, err := s.backend.MapEntry(ctx, name, query.Get("key"), proof, at)
		return s.router.reply(w, entry, err)
	case proof:
		return apierror.Malformed("the proof parameter requires the key parameter, " +
			"because only a single entry can be proved")
	}
	page, err := s.backend.MapPage(ctx, name, query.Get("cursor"), limit, at)
	return s.router.reply(w, page, err)
}
