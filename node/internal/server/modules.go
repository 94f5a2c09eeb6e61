package server

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// ReadRoute is a GET endpoint that a module adds to the API. It requires the read scope, and accepts ?consistency.
type ReadRoute struct {
	Path string
	// Name is the OpenAPI operation ID, and Summary is the operation's short description.
	Name, Summary string
	// PathParams and QueryParams declare the parameters. The router rejects any other.
	PathParams, QueryParams []Param
	// Response is the zero value of the response's JSON type.
	Response any
	// Read returns the response to r. The read must be linearizable unless local is true. If the request is rejected,
	// an [*api.Error] gives the reason.
	Read func(ctx context.Context, r *http.Request, local bool) (any, error)
}

// Param declares a parameter of a [ReadRoute].
type Param = param

// StringParam declares a parameter whose value is any string.
func StringParam(name, doc string) Param { return param{name: name, doc: doc, value: valueString} }

// NumberParam declares a parameter whose value is a non-negative integer.
func NumberParam(name, doc string) Param { return param{name: name, doc: doc, value: valueNumber} }

// HashParam declares a parameter whose value is 32 bytes in hex.
func HashParam(name, doc string) Param { return param{name: name, doc: doc, value: valueHex32} }

// Quote quotes a client's input for an error message, and shortens it if it is long.
func Quote(text string) string { return quote(text) }

// ParseLimit parses ?limit. It returns unset if the parameter is missing, and at most maximum.
func ParseLimit(query url.Values, unset int, maximum uint64) (int, error) {
	return limitParam(query, unset, maximum)
}

// AddRoutes serves a module's routes. Call it before Start.
func (s *Server) AddRoutes(added []ReadRoute) {
	s.document.routes = s.withRoutes(s.document.routes, added)
	s.router.setRoutes(s.withRoutes(s.router.routes, added))
}

// withRoutes returns routes together with the added routes. They replace the placeholder with the same path, if any.
func (s *Server) withRoutes(routes []route, added []ReadRoute) []route {
	var converted []route
	for _, a := range added {
		converted = append(converted, route{
			method: http.MethodGet, path: a.Path, pool: s.reads, ofModule: true,
			name: a.Name, summary: a.Summary, response: a.Response,
			params: slices.Concat(a.PathParams, []param{paramConsistency}, a.QueryParams),
			handle: func(w http.ResponseWriter, r *http.Request) error {
				return serveRead(s, w, r, func(ctx context.Context, local bool) (any, error) {
					return a.Read(ctx, r, local)
				})
			},
		})
	}
	for i, r := range routes {
		if slices.ContainsFunc(added, func(a ReadRoute) bool { return a.Path == r.path }) {
			return slices.Concat(routes[:i], converted, routes[i+1:])
		}
	}
	return slices.Concat(routes, converted)
}

// modulePlaceholder returns the route that lists the bridges on a node without the bridge module. Clients need the
// empty list, because it tells them that no wallet can own an account.
func (s *Server) modulePlaceholder() route {
	return route{
		method: http.MethodGet, path: "/v1/bridges", pool: s.reads, needs: []any{s.backend.BlockReader},
		params: []param{paramConsistency},
		handle: func(w http.ResponseWriter, r *http.Request) error {
			return serveRead(s, w, r, func(ctx context.Context, _ bool) (api.Bridges, error) {
				if s.cfg.HasModules {
					return api.Bridges{}, apierror.Unavailable("this node runs without the bridge module")
				}
				return api.Bridges{Height: s.backend.Latest(ctx), Bridges: []api.Bridge{}}, nil
			})
		},
	}
}
