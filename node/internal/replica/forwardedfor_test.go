package replica_test

import (
	"encoding/json"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/client"
)

// TestReplicaForwardsClientAddress verifies that a replica authenticates to the processors with its own token, and
// tells them which client submitted each transaction (S2). If they refuse the replica's token, the client must not be
// told that its own token is invalid.
func TestReplicaForwardsClientAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		target, _ := url.Parse(w.urls[0])
		proxy := httputil.NewSingleHostReverseProxy(target)
		proxy.Transport = w.HTTP().Transport
		proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {}
		posts := make(chan http.Header, 2)
		cfg := w.config("replica")
		cfg.Upstream = []string{w.serve(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost && r.ContentLength > int64(len("[]")) { // ignore the probe of the token
				if posts <- r.Header.Clone(); len(posts) == 2 {
					w.WriteHeader(http.StatusUnauthorized)
					_ = json.NewEncoder(w).Encode((&api.Error{Code: api.CodeBadToken, Message: "revoked"}).Body())
					return
				}
			}
			proxy.ServeHTTP(w, r)
		})}
		cfg.Token = "of-the-replica"
		shop, secret, _ := settings.NewToken("shop", settings.ScopeSubmit|settings.ScopeRead)
		cfg.API.ValidTokens = settings.Tokens{shop.Hash: shop}
		r := w.start(cfg)
		w.ready(r)
		c, _ := client.New([]string{r.url}, client.Options{HTTP: w.HTTP(), Token: secret})
		if _, err := c.NewSender(apptest.Key("ann")).Transfer(t.Context(), "order",
			client.Transfer{To: key("bob"), Amount: "1"}); err != nil {
			t.Fatal(err)
		}
		tx, _ := client.BuildTransfer(client.Chain{ID: w.genesis.ChainID}, apptest.Key("ann"), 1,
			client.Transfer{To: key("bob"), Amount: "1"})
		if _, err := r.Submit(t.Context(), tx); !client.IsCode(err, api.CodeNoLeader) ||
			!strings.Contains(err.Error(), "this replica's token") {
			t.Errorf("the processors refuse the replica: %v", err)
		}
		if r.Ready() == nil {
			t.Error("the replica is ready, although the processors refuse its transactions")
		}
		if h := <-posts; h.Get("Authorization") != "Bearer of-the-replica" ||
			h.Get("X-Forwarded-For") != "_token:shop" {
			t.Errorf("the processor has received %v", h)
		}
	})
}
