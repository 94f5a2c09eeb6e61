package server

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/httpserver"
)

// Waiter explains why a process cannot run its node yet, for example because the node is halted.
type Waiter interface {
	// HaltReason describes what the process is waiting for. It is called concurrently.
	HaltReason() string
}

// Placeholder listens on the API address while the node is halted. It serves /healthz and the metric baton_halted, and
// responds to all other requests with 503 and the reason. It also gives the reason on the admin socket, where no token
// is required.
type Placeholder struct {
	http  *httpserver.Server
	admin *httpserver.Server
}

// placeholderConns is the placeholder's connection limit. It can be low because every response is immediate.
const placeholderConns = 256

const haltedMetric = "# HELP baton_halted 1 while the node is halted because of a possible split brain.\n" +
	"# TYPE baton_halted gauge\nbaton_halted 1\n"

// StartPlaceholder listens and serves in the background. ctx applies only to the call itself. socketDir is the
// directory for the admin socket; if it is empty, no admin socket is opened.
func StartPlaceholder(ctx context.Context, cfg Config, socketDir string, waiter Waiter, log zerolog.Logger,
) (*Placeholder, error) {
	l, err := cfg.listen(ctx)
	if err != nil {
		return nil, err
	}
	p := &Placeholder{}
	if socketDir != "" {
		if p.admin, err = startHaltedSocket(ctx, socketDir, waiter, log); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	codes := map[string]api.Code{
		pathTransactions: api.CodeNoLeader, pathReady: api.CodeNotReady, pathLeader: api.CodeNotLeader,
	}
	rt := cfg.placeholderRouter(log)
	response := func(w http.ResponseWriter, r *http.Request) error {
		switch r.URL.Path {
		case pathHealth:
			rt.writeJSON(w, http.StatusOK, api.Health{Status: "ok"})
			return nil
		case pathMetrics:
			w.Header().Set("Content-Type", "text/plain; version=0.0.4")
			_, err := io.WriteString(w, haltedMetric)
			return err
		}
		e := apierror.Unavailable("the node is halted")
		if _, refusal := rt.auth.check(r, scopeRequirement{anyScope}); refusal == nil {
			e.Message = waiter.HaltReason()
		}
		if code, ok := codes[r.URL.Path]; ok {
			e.Code = code
		}
		return e
	}
	needs := map[string]scopeRequirement{
		pathHealth: nil, pathReady: nil, pathLeader: nil, pathMetrics: {settings.ScopeMonitor},
	}
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, special := needs[r.URL.Path]
		if !special {
			n = scopeRequirement{anyScope}
		}
		rt.serve(w, r, "other", n, response)
	})
	p.http = cfg.startPlaceholderServer(l, handler, log)
	return p, nil
}

// StartProtected serves handler on addr, with the API's certificate and tokens, in a process that runs no node. Each
// request requires one of the given scopes. ctx applies only to the call itself.
func StartProtected(ctx context.Context, cfg Config, addr string, scopes settings.Scope, handler http.Handler,
	log zerolog.Logger,
) (*Placeholder, error) {
	rt := cfg.placeholderRouter(log)
	cfg.Listen = addr
	l, err := cfg.listen(ctx)
	if err != nil {
		return nil, err
	}
	protected := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rt.serve(w, r, "other", scopeRequirement{scopes}, func(w http.ResponseWriter, r *http.Request) error {
			handler.ServeHTTP(w, r)
			return nil
		})
	})
	return &Placeholder{http: cfg.startPlaceholderServer(l, protected, log)}, nil
}

// placeholderRouter returns a router without routes that applies the API's access checks.
func (c *Config) placeholderRouter(log zerolog.Logger) *router {
	rt := newRouter(log, nil, c.WriteTimeout, nil)
	rt.origins = c.Origins
	rt.hosts = c.allowedHosts()
	rt.auth = newAuthenticator(c.ValidTokens)
	return rt
}

// startPlaceholderServer serves handler on l, with the API's certificate.
func (c *Config) startPlaceholderServer(l net.Listener, handler http.Handler, log zerolog.Logger) *httpserver.Server {
	s := httpserver.New(handler, c.timeouts(), c.HeaderBytes, log)
	var cert certificate
	cert.p.Store(c.Certificate)
	s.Start(&fairshare.Listener{Listener: l, Pool: fairshare.NewPool(placeholderConns)}, cert.config())
	return s
}

// startHaltedSocket responds to all requests on the admin socket in dir with [admin.CodeHalted] and the reason.
func startHaltedSocket(ctx context.Context, dir string, waiter Waiter, log zerolog.Logger,
) (*httpserver.Server, error) {
	l, err := admin.Listen(ctx, dir)
	if err != nil {
		return nil, err
	}
	rt := newRouter(log, nil, adminTimeout, nil)
	s := newSocketServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rt.serve(w, r, "other", nil, func(http.ResponseWriter, *http.Request) error {
			e := apierror.Unavailable(waiter.HaltReason())
			e.Code = admin.CodeHalted
			return e
		})
	}), log)
	s.Start(&fairshare.Listener{Listener: l, Pool: fairshare.NewPool(maxAdminConns)}, nil)
	return s, nil
}

// Close immediately closes the listeners and all connections, without waiting for in-flight requests.
func (p *Placeholder) Close(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	_ = p.http.Shutdown(ctx) // can only report that ctx is cancelled, which is intended
	if p.admin != nil {
		_ = p.admin.Shutdown(ctx)
	}
}
