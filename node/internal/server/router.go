package server

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/httpserver"
)

// handler serves one request. If it returns an error before the response has started, the router sends that error to
// the client.
type handler func(w http.ResponseWriter, r *http.Request) error

// router dispatches requests to routes, and responds with a JSON error if no route matches. A panic in a handler fails
// only that request, unless it reports a violated invariant, which terminates the process.
type router struct {
	log          zerolog.Logger
	routes       []route
	mux          *http.ServeMux
	metrics      *metrics // may be nil
	writeTimeout time.Duration
	proxies      fairshare.Proxies
	origins      corsPolicy
	hosts        []string       // accepted in the Host header, see checkHost
	auth         *authenticator // may be nil
	// memory limits the total size of the responses being sent. It may be nil.
	memory *fairshare.Pool
	// server applies the rate limit (see Server.applyRateLimit). If it is nil, all requests are admitted.
	server *Server
}

// newRouter returns a router for the given routes. GET routes also serve HEAD, and the health check routes also serve
// OPTIONS.
func newRouter(log zerolog.Logger, m *metrics, writeTimeout time.Duration, routes []route) *router {
	rt := &router{log: log, metrics: m, writeTimeout: writeTimeout}
	rt.setRoutes(routes)
	return rt
}

// setRoutes replaces all routes. It must not be called while the router serves requests.
func (rt *router) setRoutes(routes []route) {
	rt.routes, rt.mux = routes, http.NewServeMux()
	byPath := make(map[string]map[string]route)
	for _, r := range routes {
		if byPath[r.path] == nil {
			byPath[r.path] = make(map[string]route)
		}
		byPath[r.path][r.method] = r
	}
	for path, methods := range byPath {
		if slices.Contains([]string{pathHealth, pathReady, pathLeader}, path) {
			methods[http.MethodOptions] = methods[http.MethodGet] // the default method of HAProxy's health checks
		}
		var allowed []string
		for method := range methods {
			allowed = append(allowed, method)
			if method == http.MethodGet {
				allowed = append(allowed, http.MethodHead)
			}
		}
		slices.Sort(allowed)
		allow := strings.Join(allowed, ", ")
		rt.mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			method := r.Method
			if method == http.MethodHead {
				method = http.MethodGet
			}
			found, ok := methods[method]
			needs := scopeRequirement{anyScope}
			if ok && rt.auth != nil {
				needs = found.requiredScopes(r)
			}
			rt.serve(w, r, path, needs, func(w http.ResponseWriter, r *http.Request) error {
				if !ok {
					w.Header().Set("Allow", allow)
					return methodNotAllowed(r.Method, allow)
				}
				if err := found.checkQuery(r); err != nil {
					if found.retryableQueryErrors {
						return requestFault(err)
					}
					return err
				}
				if found.pool != nil {
					slot := requestOf(w).Hold(found.pool, 1)
					if slot == nil {
						return apierror.Overloaded(0)
					}
					defer slot.Release()
					if rt.server != nil && found.pool == rt.server.reads {
						w.(*responseWriter).reading = slot
					}
				}
				return found.handle(w, r)
			})
		})
	}
	rt.mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		rt.serve(w, r, "other", scopeRequirement{anyScope}, func(http.ResponseWriter, *http.Request) error {
			return apierror.NotFound("unknown path " + quote(r.URL.Path))
		})
	})
}

// ServeHTTP implements [http.Handler].
func (rt *router) ServeHTTP(w http.ResponseWriter, r *http.Request) { rt.mux.ServeHTTP(w, r) }

// authorize checks a request's Host header and token. It returns the token's name, or "" if no token is required.
func (rt *router) authorize(r *http.Request, needs scopeRequirement) (token string, refusal *api.Error) {
	if refusal := checkHost(r, rt.hosts); refusal != nil {
		return "", refusal
	}
	return rt.auth.check(r, needs)
}

// serve authorizes and rate-limits a request, runs handler h, and sends any error as the response. It also logs the
// request and records its metrics.
func (rt *router) serve(w http.ResponseWriter, r *http.Request, path string, needs scopeRequirement, h handler) {
	started := time.Now()
	if isPreflight(r) { // browsers send CORS preflight requests without the token
		h = rt.origins.servePreflight
		needs = nil
	}
	r, stop := rt.auth.cancelOnRevoke(w, r, needs)
	defer stop()
	token, refusal := rt.authorize(r, needs)
	req := fairshare.NewRequest(w, r, rt.proxies.Client(r, token))
	defer req.End()
	t := &responseWriter{
		ResponseWriter: w, control: http.NewResponseController(w), request: req,
		stallTimeout: rt.writeTimeout,
	}
	t.Header().Set("Cache-Control", "no-store")
	t.Header().Set("X-Content-Type-Options", "nosniff")
	rt.origins.setCORSHeaders(t.Header(), r)
	defer func() {
		fault := recover()
		//nolint:errorlint // a panic's value, compared as net/http does
		if fault != nil && fault != http.ErrAbortHandler {
			rt.log.Error().Str("method", r.Method).Str("path", path).Str("panic", fmt.Sprint(fault)).
				Bytes("stack", debug.Stack()).Msg("handler panicked")
			httpserver.CrashOnBrokenInvariant(fault)
			if t.status == 0 {
				fault = nil
				rt.writeError(t, internalError())
			} else {
				// Abort the connection, so that the client cannot mistake the partial response for a complete one.
				fault = http.ErrAbortHandler
			}
		}
		took := time.Since(started)
		rt.metrics.observe(path, r.Method, req.Client, t, took)
		rt.log.Debug().Str("method", r.Method).Str("path", path).Int("status", t.status).Dur("took", took).
			Str("from", r.RemoteAddr).Msg("request")
		if fault != nil {
			panic(http.ErrAbortHandler)
		}
	}()
	if r.Body == http.NoBody {
		// There is no body to read, so clear the read deadline, which would otherwise cancel the context of a
		// long-running handler. Handlers that read a body clear the deadline themselves.
		rt.setReadDeadline(t, time.Time{})
	}
	var err error
	if refusal != nil {
		err = refusal
	} else if rt.server != nil {
		err = rt.server.applyRateLimit(started, req, path)
	}
	if err == nil {
		err = h(t, req.Request)
	}
	if isRevoked(r) {
		panic(http.ErrAbortHandler) // closes the connection
	}
	if err == nil {
		return
	}
	var response *api.Error
	switch {
	case t.status == 0 && errors.As(err, &response):
	case t.status == 0 && req.Evicted():
		response = apierror.Overloaded(0)
	case t.status != 0 || r.Context().Err() != nil:
		// The response has already started or the client has disconnected, so we cannot send the error. Close the
		// connection instead.
		rt.log.Debug().Err(err).Str("path", path).Msg("request aborted")
		panic(http.ErrAbortHandler)
	case errors.Is(err, context.DeadlineExceeded):
		response = apierror.Unavailable("the request timed out on this node; try again")
	default:
		rt.log.Error().Err(err).Str("method", r.Method).Str("path", path).Msg("request failed")
		response = internalError()
	}
	if req.Evicted() {
		t.request = nil // let the error response through despite the eviction
		t.Header().Set("Connection", "close")
	}
	rt.writeError(t, response)
}

// writeError sends e as a JSON error response.
func (rt *router) writeError(w http.ResponseWriter, e *api.Error) {
	w.(*responseWriter).failure = e
	if e.RetryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(e.RetrySeconds()))
	}
	if e.Code == api.CodeBadToken {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	rt.writeJSON(w, e.Status, e.Body())
}

// reply sends v as a 200 JSON response if err is nil. It returns err, so that a handler can end with "return
// reply(...)".
func (rt *router) reply(w http.ResponseWriter, v any, err error) error {
	if err == nil {
		rt.writeJSON(w, http.StatusOK, v)
	}
	return err
}

// writeJSON sends v as a JSON response. It ignores write errors from clients that have disconnected.
func (rt *router) writeJSON(w http.ResponseWriter, status int, v any) {
	rt.writeBytes(w, status, rt.encode(v))
}

// responseOptions add no escapes, which would alter the bytes that a block's events hash covers.
var responseOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.EscapeForHTML(false),
	jsontext.EscapeForJS(false))

// appendJSONLine appends the JSON of v and a newline to buf.
func appendJSONLine(buf *bytes.Buffer, v any) error {
	text, err := jsonv2.Marshal(v, responseOptions)
	buf.Grow(len(text) + 1) // at once, because the memory limits count a buffer's capacity
	buf.Write(text)
	buf.WriteByte('\n')
	return err
}

// encode returns the JSON of v.
func (rt *router) encode(v any) *bytes.Buffer {
	var buf bytes.Buffer
	if err := appendJSONLine(&buf, v); err != nil {
		rt.log.Error().Err(err).Msg("failed to encode response")
		panic(http.ErrAbortHandler)
	}
	return &buf
}

// maxSmallResponse is the largest response that is not charged against the memory limit. net/http buffers this much per
// connection anyway.
const maxSmallResponse = 4 << 10

// writeBytes sends the JSON in buf as the response, or 429 if the memory limit leaves no room for it.
func (rt *router) writeBytes(w http.ResponseWriter, status int, buf *bytes.Buffer) {
	if !rt.tryWrite(w, status, buf) {
		rt.writeError(w, apierror.Overloaded(0))
	}
}

// tryWrite sends the JSON in buf as the response. The buffer is charged to the client's share of the memory limit
// until it has been written. If there is no room for it, tryWrite sends nothing and returns false.
func (rt *router) tryWrite(w http.ResponseWriter, status int, buf *bytes.Buffer) bool {
	if req := requestOf(w); rt.memory != nil && req != nil && buf.Len() > maxSmallResponse {
		slot := req.Hold(rt.memory, int64(buf.Cap()))
		if slot == nil {
			return false
		}
		defer slot.Release()
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(buf.Len()))
	w.WriteHeader(status)
	if _, err := w.Write(buf.Bytes()); err != nil {
		rt.log.Debug().Err(err).Msg("failed to write response")
	}
	return true
}

// setReadDeadline sets the deadline for reading the request.
func (rt *router) setReadDeadline(w http.ResponseWriter, at time.Time) {
	if err := http.NewResponseController(w).SetReadDeadline(at); err != nil {
		rt.log.Debug().Err(err).Msg("failed to set read deadline")
	}
}

func methodNotAllowed(method, allow string) *api.Error {
	return &api.Error{
		Status: http.StatusMethodNotAllowed, Code: api.CodeMethodNotAllowed,
		Message: "method " + quote(method) + " is not allowed on this path; allowed methods: " + allow,
	}
}

// batchTooLarge returns the 413 error for a batch of more than api.MaxBatchSize transactions.
func batchTooLarge() *api.Error {
	return &api.Error{
		Status: http.StatusRequestEntityTooLarge, Code: api.CodeTooLarge,
		Message: "the batch contains more than " + formatInt(api.MaxBatchSize) + " transactions",
	}
}

// internalError returns the generic 500 error. The actual cause is logged and never shown to the client.
func internalError() *api.Error {
	return &api.Error{
		Status: http.StatusInternalServerError, Code: api.CodeInternal,
		Message: "internal error; see the node's log",
	}
}
