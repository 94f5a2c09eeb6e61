package server

import (
	"bytes"
	"context"
	"encoding/json"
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
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/httpserver"
)

// handler answers one request. The router sends a returned error to the client, unless the answer has started.
type handler func(w http.ResponseWriter, r *http.Request) error

// router serves the routes. It answers everything else with a JSON error. A panic of a handler ends only its request,
// unless it is a broken invariant.
type router struct {
	log          zerolog.Logger
	routes       []route
	mux          *http.ServeMux
	metrics      *metrics // may be nil
	writeTimeout time.Duration
	proxies      fairshare.Proxies
	origins      origins
	hosts        []string // accepted in the Host header, see checkHost
	guard        *guard   // may be nil
	// memory bounds the size of all answers that are being sent. It may be nil.
	memory *fairshare.Pool
	// server decides whether a request is handled, see Server.admit. With nil all are.
	server *Server
}

// newRouter returns a router for the routes. GET routes also serve HEAD, and those for load balancers OPTIONS.
func newRouter(log zerolog.Logger, m *metrics, writeTimeout time.Duration, routes []route) *router {
	rt := &router{log: log, routes: routes, mux: http.NewServeMux(), metrics: m, writeTimeout: writeTimeout}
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
			needs := need{anyScope}
			if ok && rt.guard != nil {
				needs = found.needs(r)
			}
			rt.serve(w, r, path, needs, func(w http.ResponseWriter, r *http.Request) error {
				if !ok {
					w.Header().Set("Allow", allow)
					return methodNotAllowed(r.Method, allow)
				}
				if err := found.checkQuery(r); err != nil {
					return err
				}
				if found.pool != nil {
					slot := requestOf(w).Hold(found.pool, 1)
					if slot == nil {
						return api.Overloaded(0)
					}
					defer slot.Release()
					if rt.server != nil && found.pool == rt.server.reads {
						w.(*answerWriter).reading = slot
					}
				}
				return found.handle(w, r)
			})
		})
	}
	rt.mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		rt.serve(w, r, "other", need{anyScope}, func(http.ResponseWriter, *http.Request) error {
			return api.NotFound("there is nothing at " + quote(r.URL.Path))
		})
	})
	return rt
}

// ServeHTTP implements [http.Handler].
func (rt *router) ServeHTTP(w http.ResponseWriter, r *http.Request) { rt.mux.ServeHTTP(w, r) }

// authorize checks the host name and the token of a request. It returns the name of the token, "" if it needs none.
func (rt *router) authorize(r *http.Request, needs need) (token string, refusal *api.Error) {
	if refusal := checkHost(r, rt.hosts); refusal != nil {
		return "", refusal
	}
	return rt.guard.check(r, needs)
}

// serve runs one handler, writes its error as the answer, and logs and counts the request.
func (rt *router) serve(w http.ResponseWriter, r *http.Request, path string, needs need, h handler) {
	begun := time.Now()
	if isPreflight(r) { // a browser sends it without the token
		h = rt.origins.answerPreflight
		needs = nil
	}
	r, stop := rt.guard.watch(w, r, needs)
	defer stop()
	token, refusal := rt.authorize(r, needs)
	req := fairshare.NewRequest(w, r, rt.proxies.Client(r, token))
	defer req.End()
	t := &answerWriter{
		ResponseWriter: w, control: http.NewResponseController(w), request: req,
		stallTimeout: rt.writeTimeout,
	}
	t.Header().Set("Cache-Control", "no-store")
	t.Header().Set("X-Content-Type-Options", "nosniff")
	rt.origins.share(t.Header(), r)
	defer func() {
		fault := recover()
		//nolint:errorlint // a panic's value, compared as net/http does
		if fault != nil && fault != http.ErrAbortHandler {
			rt.log.Error().Str("method", r.Method).Str("path", path).Str("panic", fmt.Sprint(fault)).
				Bytes("stack", debug.Stack()).Msg("handler panicked")
			httpserver.EndIfBroken(fault)
			if t.status == 0 {
				fault = nil
				rt.writeError(t, internal())
			} else {
				fault = http.ErrAbortHandler // the client must not take the partial answer for a complete one
			}
		}
		took := time.Since(begun)
		rt.metrics.observe(path, r.Method, t.status, took)
		rt.log.Debug().Str("method", r.Method).Str("path", path).Int("status", t.status).Dur("took", took).
			Str("from", r.RemoteAddr).Msg("request")
		if fault != nil {
			panic(http.ErrAbortHandler)
		}
	}()
	if r.Body == http.NoBody {
		// The request is complete. Its read deadline would end the context of a handler that runs longer. Handlers that
		// read a body remove the deadline themselves.
		rt.readDeadline(t, time.Time{})
	}
	var err error
	if refusal != nil {
		err = refusal
	} else if rt.server != nil {
		err = rt.server.admit(begun, req, path)
	}
	if err == nil {
		err = h(t, req.Request)
	}
	if revoked(r) {
		panic(http.ErrAbortHandler) // closes the connection
	}
	if err == nil {
		return
	}
	var answer *api.Error
	switch {
	case t.status == 0 && errors.As(err, &answer):
	case t.status == 0 && req.GaveWay():
		answer = api.Overloaded(0)
	case t.status != 0 || r.Context().Err() != nil:
		// The answer has started, or the client is gone: close the connection.
		rt.log.Debug().Err(err).Str("path", path).Msg("request aborted")
		panic(http.ErrAbortHandler)
	case errors.Is(err, context.DeadlineExceeded):
		answer = api.Unavailable("the node took too long to answer, try again")
	default:
		rt.log.Error().Err(err).Str("method", r.Method).Str("path", path).Msg("request failed")
		answer = internal()
	}
	if req.GaveWay() {
		t.request = nil // the last answer of this connection is still sent
		t.Header().Set("Connection", "close")
	}
	rt.writeError(t, answer)
}

// writeError sends e as the answer.
func (rt *router) writeError(w http.ResponseWriter, e *api.Error) {
	if e.RetryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(e.RetrySeconds()))
	}
	if e.Code == api.CodeBadToken {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	rt.writeJSON(w, e.Status, e.Body())
}

// reply sends the JSON of v as the answer, unless there is an error. It returns err for the handler to return.
func (rt *router) reply(w http.ResponseWriter, v any, err error) error {
	if err == nil {
		rt.writeJSON(w, http.StatusOK, v)
	}
	return err
}

// writeJSON sends the JSON of v as the answer. It ignores clients that are gone.
func (rt *router) writeJSON(w http.ResponseWriter, status int, v any) {
	rt.writeBytes(w, status, rt.encode(v))
}

// encode returns the JSON of v.
func (rt *router) encode(v any) *bytes.Buffer {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false) // the content type is JSON, so payloads need no HTML escapes
	if err := enc.Encode(v); err != nil {
		rt.log.Error().Err(err).Msg("cannot encode the answer")
		panic(http.ErrAbortHandler)
	}
	return &buf
}

// smallAnswer is the size up to which an answer does not count as memory. The buffers of net/http hold as much.
const smallAnswer = 4 << 10

// writeBytes sends JSON as the answer, or 429 if there is no memory for it.
func (rt *router) writeBytes(w http.ResponseWriter, status int, buf *bytes.Buffer) {
	if !rt.tryWrite(w, status, buf) {
		rt.writeError(w, api.Overloaded(0))
	}
}

// tryWrite sends JSON as the answer. Its memory counts for the client until the client has read it. Without that memory
// tryWrite sends nothing and returns false.
func (rt *router) tryWrite(w http.ResponseWriter, status int, buf *bytes.Buffer) bool {
	if req := requestOf(w); rt.memory != nil && req != nil && buf.Len() > smallAnswer {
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
		rt.log.Debug().Err(err).Msg("client did not read the answer")
	}
	return true
}

// readDeadline sets the deadline for reading the request.
func (rt *router) readDeadline(w http.ResponseWriter, at time.Time) {
	if err := http.NewResponseController(w).SetReadDeadline(at); err != nil {
		rt.log.Debug().Err(err).Msg("cannot set the read deadline")
	}
}

func methodNotAllowed(method, allow string) *api.Error {
	return &api.Error{
		Status: http.StatusMethodNotAllowed, Code: api.CodeMethodNotAllowed,
		Message: "method " + quote(method) + " is not known here, only " + allow,
	}
}

// listTooLong is the answer to a list of more than api.MaxList transactions: 413.
func listTooLong() *api.Error {
	return &api.Error{
		Status: http.StatusRequestEntityTooLarge, Code: api.CodeTooLarge,
		Message: "the list has more than " + formatInt(api.MaxList) + " transactions",
	}
}

// tooManyRequests is the answer to a client that exceeds its rate limit: 429.
func tooManyRequests(wait time.Duration) *api.Error {
	e := api.Overloaded(wait)
	e.Message = "too many requests from this client, try again later"
	return e
}

// internal is the answer after an internal error, which is logged and not shown: 500.
func internal() *api.Error {
	return &api.Error{
		Status: http.StatusInternalServerError, Code: api.CodeInternal,
		Message: "internal error; see the node's log",
	}
}
