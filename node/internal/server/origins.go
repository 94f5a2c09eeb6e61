package server

import (
	"net/http"
	"slices"
	"strings"

	"github.com/baton-ha/baton/node/api"
)

// corsPolicy is the api.origins setting: the web origins whose scripts may read API responses (CORS).
type corsPolicy []string

// allow reports whether origin matches an entry in the list. "*" matches any origin, and the suffix ":*" any port.
func (p corsPolicy) allow(origin string) bool {
	return slices.ContainsFunc(p, func(entry string) bool {
		host, anyPort := strings.CutSuffix(entry, ":*")
		port, sameHost := strings.CutPrefix(origin, host+":")
		return entry == "*" || origin == host || anyPort && sameHost && strings.Trim(port, "0123456789") == ""
	})
}

// setCORSHeaders adds the CORS headers that let a page from an allowed origin read the response. It never allows
// cookies, because pages send their token explicitly in the Authorization header.
func (p corsPolicy) setCORSHeaders(h http.Header, r *http.Request) {
	if len(p) == 0 {
		return
	}
	h.Add("Vary", "Origin")
	if origin := r.Header.Get("Origin"); origin != "" && p.allow(origin) {
		h.Set("Access-Control-Allow-Origin", origin)
		h.Set("Access-Control-Expose-Headers", "Retry-After, "+api.HeaderHeight)
	}
}

// isPreflight reports whether r is a CORS preflight request.
func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header.Get("Access-Control-Request-Method") != ""
}

// servePreflight responds to a CORS preflight request.
func (p corsPolicy) servePreflight(w http.ResponseWriter, r *http.Request) error {
	if origin := r.Header.Get("Origin"); origin == "" || !p.allow(origin) {
		return &api.Error{
			Status: http.StatusForbidden, Code: api.CodeWrongOrigin,
			Message: "cross-origin requests from " + quote(origin) + " are not allowed; add that origin to api.origins",
		}
	}
	h := w.Header()
	h.Set("Access-Control-Allow-Methods", "GET, HEAD, POST")
	h.Set("Access-Control-Allow-Headers", "Authorization, Content-Type, Last-Event-ID")
	h.Set("Access-Control-Allow-Private-Network", "true")
	h.Set("Access-Control-Max-Age", "600")
	w.WriteHeader(http.StatusNoContent)
	return nil
}
