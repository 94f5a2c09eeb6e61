package server

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/settings"
)

// need is what a request needs of its token: for each element, one of its scopes. An empty one needs no token.
type need []settings.Scope

const anyScope = settings.ScopeSubmit | settings.ScopeRead | settings.ScopeMonitor

// guard checks the bearer tokens of requests (PROTOCOL S4). It is safe for concurrent use. Nil admits all.
type guard struct {
	tokens atomic.Pointer[settings.Tokens]

	mu      sync.Mutex
	running map[*watched]struct{}
}

// watched is a running request that needs a token, or would need one if tokens were switched on.
type watched struct {
	w      http.ResponseWriter
	r      *http.Request
	need   need
	cancel context.CancelCauseFunc
}

// errRevoked is the cause of a request's cancelled context when its token no longer permits it.
var errRevoked = errors.New("the token was revoked")

func revoked(r *http.Request) bool { return errors.Is(context.Cause(r.Context()), errRevoked) }

func newGuard(tokens settings.Tokens) *guard {
	g := &guard{running: map[*watched]struct{}{}}
	g.tokens.Store(&tokens)
	return g
}

// SetTokens replaces Config.ValidTokens. It ends the running requests whose tokens do not permit them any more.
func (s *Server) SetTokens(tokens settings.Tokens) {
	g := s.router.guard
	g.mu.Lock()
	defer g.mu.Unlock()
	g.tokens.Store(&tokens)
	for x := range g.running {
		if _, refusal := g.check(x.r, x.need); refusal != nil {
			x.cancel(errRevoked)
			_ = http.NewResponseController(x.w).SetWriteDeadline(time.Unix(1, 0)) // ends a write that is blocked
		}
	}
}

// Tokens returns the valid tokens.
func (s *Server) Tokens() settings.Tokens { return *s.router.guard.tokens.Load() }

// operatorKey marks the context of a request that came through the admin socket. The file system has admitted it.
type operatorKey struct{}

func fromOperator(r *http.Request) bool { return r.Context().Value(operatorKey{}) != nil }

// check returns the name of a request's token, "" if it needs none. A refusal is 401 or 403.
func (g *guard) check(r *http.Request, n need) (name string, refusal *api.Error) {
	if g == nil || len(n) == 0 {
		return "", nil
	}
	tokens := *g.tokens.Load()
	if tokens == nil || fromOperator(r) {
		return "", nil
	}
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if secret = strings.TrimLeft(secret, " "); secret == "" || !strings.EqualFold(scheme, "Bearer") {
		return "", badToken("this node needs a token: send the header Authorization: Bearer TOKEN, or use --token")
	}
	// The time of the look-up reveals at most a part of a hash, which is no secret.
	token, valid := tokens[settings.HashToken(secret)]
	if !valid {
		return "", badToken("the token is not in api.auth of this node, or the node was not reloaded since")
	}
	for _, scopes := range n {
		if token.Scope&scopes == 0 {
			return "", &api.Error{
				Status: http.StatusForbidden, Code: api.CodeMissingScope,
				Message: "the token lacks the scope " + strings.Join(scopes.Names(), " or "),
			}
		}
	}
	return token.Name, nil
}

func badToken(message string) *api.Error {
	return &api.Error{Status: http.StatusUnauthorized, Code: api.CodeBadToken, Message: message}
}

// watch returns r with a context that ends with errRevoked when SetTokens withdraws its permission. Call it before
// check, so that no change falls between the two. The handler must call stop before it returns.
func (g *guard) watch(w http.ResponseWriter, r *http.Request, n need) (_ *http.Request, stop func()) {
	if g == nil || len(n) == 0 {
		return r, func() {}
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	x := &watched{w, r, n, cancel}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running[x] = struct{}{}
	return r.WithContext(ctx), func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.running, x)
		cancel(nil)
	}
}

// Protect returns a handler for another listener. It applies the check of [Config.Hosts], and requires a token with one
// of the scopes for as long as a request runs.
func (s *Server) Protect(scopes settings.Scope, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r, stop := s.router.guard.watch(w, r, need{scopes})
		defer stop()
		if _, refusal := s.router.authorize(r, need{scopes}); refusal != nil {
			s.router.serve(w, r, "other", nil, func(http.ResponseWriter, *http.Request) error { return refusal })
			return
		}
		next.ServeHTTP(w, r)
	})
}
