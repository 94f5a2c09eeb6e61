package server

import (
	"net/http"
	"slices"
	"strings"

	"github.com/baton-ha/baton/node/api"
)

// origins is api.origins: the web pages whose scripts may read the answers of the API.
type origins []string

// allow reports whether the origin of a page is in the list.
func (o origins) allow(origin string) bool {
	return slices.ContainsFunc(o, func(entry string) bool {
		host, anyPort := strings.CutSuffix(entry, ":*")
		port, sameHost := strings.CutPrefix(origin, host+":")
		return entry == "*" || origin == host || anyPort && sameHost && strings.Trim(port, "0123456789") == ""
	})
}

// share adds the headers with which a browser shows the answer to a page of another origin. It never allows cookies:
// a page sends its token itself.
func (o origins) share(h http.Header, r *http.Request) {
	if len(o) == 0 {
		return
	}
	h.Add("Vary", "Origin")
	if origin := r.Header.Get("Origin"); origin != "" && o.allow(origin) {
		h.Set("Access-Control-Allow-Origin", origin)
		h.Set("Access-Control-Expose-Headers", "Retry-After, "+api.HeaderHeight)
	}
}

// isPreflight reports whether a browser asks if it may send a request.
func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header.Get("Access-Control-Request-Method") != ""
}

// answerPreflight answers a request for which isPreflight is true.
func (o origins) answerPreflight(w http.ResponseWriter, r *http.Request) error {
	if origin := r.Header.Get("Origin"); origin == "" || !o.allow(origin) {
		return &api.Error{
			Status: http.StatusForbidden, Code: api.CodeWrongOrigin,
			Message: "pages of " + quote(origin) + " may not use this node; add that origin to api.origins",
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
