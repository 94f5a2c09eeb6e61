package replica_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cluster"
)

// TestSyncListenerScopes verifies that downloading the chain requires the read scope, and that reporting a problem
// requires the monitor scope.
func TestSyncListenerScopes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		w.pay()
		cfg := w.config("replica1")
		cfg.Sync.Listen = strings.Replace(cfg.API.Listen, ":7002", ":7003", 1)
		r := w.start(cfg)
		w.until("it has the block", func() bool { return r.State().Height() == 1 })
		for _, scope := range []settings.Scope{settings.ScopeSubmit, settings.ScopeRead, settings.ScopeMonitor} {
			hash := settings.HashToken("secret")
			r.SetTokens(settings.Tokens{hash: {Name: "test", Hash: hash, Scope: scope}})
			for required, route := range map[settings.Scope]struct{ method, path, body string }{
				settings.ScopeRead:    {http.MethodGet, "/sync/v1/blocks?from=1&to=1", ""},
				settings.ScopeMonitor: {http.MethodPost, cluster.ReportPath, `{"id":"replica2"}`},
			} {
				req, err := http.NewRequestWithContext(t.Context(), route.method, "http://"+cfg.Sync.Listen+route.path,
					strings.NewReader(route.body))
				if err != nil {
					t.Fatal(err)
				}
				api.SetToken(req.Header, "secret")
				resp, err := w.HTTP().Do(req)
				if err != nil {
					t.Fatal(err)
				}
				_ = resp.Body.Close()
				want := http.StatusForbidden
				if scope == required {
					want = http.StatusOK
				}
				if resp.StatusCode != want {
					t.Errorf("%s with scope %v: status %d, want %d", route.path, scope.Names(), resp.StatusCode, want)
				}
			}
		}
	})
}

func TestDryRunRequiresGenesisHash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		for _, required := range []bool{false, true} {
			cfg := w.config("replica1")
			cfg.API.RequireGenesis = required
			r := w.start(cfg)
			w.ready(r)
			if _, err := r.DryRun(t.Context(), w.transfer("ann", 0)); (err != nil) != required {
				t.Errorf("require_genesis %t: %v", required, err)
			}
		}
	})
}
