package server

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
)

// scopeRequirement describes the token scopes that a request requires. Each element is a set of scopes, and the token
// must have at least one scope from every set. An empty need requires no token.
type scopeRequirement []settings.Scope

const anyScope = settings.ScopeSubmit | settings.ScopeRead | settings.ScopeMonitor

// authenticator checks the bearer tokens of requests (internals/execution.md S4). It is safe for concurrent use. A nil
// authenticator admits every request.
type authenticator struct {
	tokens atomic.Pointer[settings.Tokens]

	mu      sync.Mutex
	running map[*activeRequest]struct{}
}

// activeRequest is an in-flight request that requires a token, or would require one if authentication were enabled. The
// authenticator tracks it so that SetTokens can abort it.
type activeRequest struct {
	w        http.ResponseWriter
	r        *http.Request
	required scopeRequirement
	cancel   context.CancelCauseFunc
}

// errRevoked is the cause with which a request's context is cancelled when its token no longer authorizes it.
var errRevoked = errors.New("the token was revoked")

func isRevoked(r *http.Request) bool { return errors.Is(context.Cause(r.Context()), errRevoked) }

func newAuthenticator(tokens settings.Tokens) *authenticator {
	g := &authenticator{running: map[*activeRequest]struct{}{}}
	g.tokens.Store(&tokens)
	return g
}

// SetTokens replaces Config.ValidTokens, and aborts the in-flight requests that are no longer authorized.
func (s *Server) SetTokens(tokens settings.Tokens) {
	g := s.router.auth
	g.mu.Lock()
	defer g.mu.Unlock()
	g.tokens.Store(&tokens)
	for x := range g.running {
		if _, refusal := g.check(x.r, x.required); refusal != nil {
			x.cancel(errRevoked)
			_ = http.NewResponseController(x.w).SetWriteDeadline(time.Unix(1, 0)) // interrupts a blocked write
		}
	}
}

// Tokens returns the valid tokens.
func (s *Server) Tokens() settings.Tokens { return *s.router.auth.tokens.Load() }

// operatorKey marks the context of a request that arrived on the admin socket. Such a request needs no token, because
// the socket's file permissions have already authorized it.
type operatorKey struct{}

func isFromAdminSocket(r *http.Request) bool { return r.Context().Value(operatorKey{}) != nil }

// check verifies that r carries a token with the required scopes. It returns the token's name, or "" if no token is
// required. A refusal has status 401 or 403.
func (a *authenticator) check(r *http.Request, n scopeRequirement) (name string, refusal *api.Error) {
	if a == nil || len(n) == 0 {
		return "", nil
	}
	tokens := *a.tokens.Load()
	if tokens == nil || isFromAdminSocket(r) {
		return "", nil
	}
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if secret = strings.TrimLeft(secret, " "); secret == "" || !strings.EqualFold(scheme, "Bearer") {
		return "", badTokenError("this node requires a token: send the header Authorization: " +
			"Bearer TOKEN (--token on the command line)")
	}
	// The map lookup need not be constant-time: its timing reveals at most part of a token's hash, which is not
	// secret.
	token, valid := tokens[settings.HashToken(secret)]
	if !valid {
		return "", badTokenError("unknown token: the token is not in the api.auth file that this node last loaded")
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

func badTokenError(message string) *api.Error {
	return &api.Error{Status: http.StatusUnauthorized, Code: api.CodeBadToken, Message: message}
}

// cancelOnRevoke returns r with a context that is cancelled with errRevoked if SetTokens revokes the request's
// authorization. Call it before [authenticator.check], so that a revocation between the two calls is not missed. The
// handler must call stop before it returns.
func (a *authenticator) cancelOnRevoke(
	w http.ResponseWriter, r *http.Request, n scopeRequirement,
) (_ *http.Request, stop func()) {
	if a == nil || len(n) == 0 {
		return r, func() {}
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	x := &activeRequest{w, r, n, cancel}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running[x] = struct{}{}
	return r.WithContext(ctx), func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.running, x)
		cancel(nil)
	}
}

// Protect wraps next for use on another listener. The returned handler applies the Host check (see [Config.Hosts]) and
// requires a token with one of the given scopes. The token must stay valid for the duration of the request.
func (s *Server) Protect(scopes settings.Scope, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r, stop := s.router.auth.cancelOnRevoke(w, r, scopeRequirement{scopes})
		defer stop()
		if _, refusal := s.router.authorize(r, scopeRequirement{scopes}); refusal != nil {
			s.router.serve(w, r, "other", nil, func(http.ResponseWriter, *http.Request) error { return refusal })
			return
		}
		next.ServeHTTP(w, r)
	})
}
