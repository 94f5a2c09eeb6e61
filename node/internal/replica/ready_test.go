package replica_test

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// A replica whose token lacks the submit scope can follow the chain, but a load balancer must not send clients to it.
func TestNotReadyWithoutSubmitScope(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		var maySubmit atomic.Bool
		cfg := w.config("replica1")
		cfg.Token = "secret"
		cfg.Upstream = []string{w.serve(func(rw http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost && !maySubmit.Load() {
				rw.WriteHeader(http.StatusForbidden)
				return
			}
			w.proxyTo(w.URL(0)).ServeHTTP(rw, r)
		})}
		r := w.start(cfg)
		w.until("the replica reports its token", func() bool {
			return r.Ready() != nil && strings.Contains(r.Status().Health, "submit scope")
		})
		maySubmit.Store(true)
		w.ready(r)
	})
}

// The processors require a token for a while, which the replica does not have.
func TestReadyAgainWithoutToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		var needsToken atomic.Bool
		cfg := w.config("replica1")
		cfg.Upstream = []string{w.serve(func(rw http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost && needsToken.Load() {
				rw.WriteHeader(http.StatusUnauthorized)
				_ = json.NewEncoder(rw).Encode(api.ErrorBody{Error: api.ErrorDetail{Code: api.CodeBadToken}})
				return
			}
			w.proxyTo(w.URL(0)).ServeHTTP(rw, r)
		})}
		r := w.start(cfg)
		w.ready(r)
		needsToken.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // the client would retry forever
		defer cancel()
		if _, err := r.api.Submit(ctx, w.transfer("ann", 0)); err == nil {
			t.Fatal("the transaction was accepted")
		}
		if r.Ready() == nil {
			t.Fatal("the replica is ready, although its transactions are refused")
		}
		needsToken.Store(false)
		w.ready(r)
	})
}
