package replica_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// TestDeadFork verifies that a replica stops serving blocks if the processors are restored from a backup that lacks the
// replica's latest blocks. A proxy simulates the restore by reporting the position of the restored chain instead of the
// real one.
func TestDeadFork(t *testing.T) {
	for name, sameHash := range map[string]bool{"a different block": false, "no new block yet": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newCluster(t, 1)
				kept, lost := w.pay(), w.pay()
				var restored atomic.Pointer[api.Cluster]
				cfg := w.config("replica1")
				cfg.Upstream = []string{w.serveRestored(&restored)}
				r := w.start(cfg)
				paths := []string{
					"/v1/transactions/" + lost.Hash.String(), "/v1/blocks/2", "/v1/blocks/latest", "/v1/blocks?from=2",
					"/v1/recent", "/readyz",
				}
				wantAll := func(want int) {
					t.Helper()
					for _, path := range paths {
						if got := w.statusOf(r.url + path); got != want {
							t.Errorf("GET %s: status %d, want %d", path, got, want)
						}
					}
				}
				w.ready(r)
				wantAll(http.StatusOK)

				view := api.Cluster{Leader: "node1", Height: kept.Height}
				if sameHash {
					view.TipHash = kept.BlockHash
				}
				restored.Store(&view)
				w.until("the replica reports the fork", func() bool {
					if sameHash {
						w.statusOf(r.url + "/v1/height") // only a read index reveals that the leader is behind
					}
					err := r.Ready()
					return err != nil && strings.Contains(err.Error(), "different fork")
				})
				wantAll(http.StatusServiceUnavailable)
				var archive bytes.Buffer
				if err := r.Export(t.Context(), &archive, lost.Height, lost.Height, false); err != nil ||
					!bytes.Contains(archive.Bytes(), kept.BlockHash[:]) {
					t.Errorf("export of the lost block: %d bytes, error %v", archive.Len(), err)
				}

				// The reports were not signed, so the replica resumes when they stop.
				restored.Store(nil)
				w.ready(r)
				wantAll(http.StatusOK)
			})
		})
	}
}

// serveRestored runs a proxy for the first processor, and returns its URL. While restored is set, the proxy reports
// that view of the cluster.
func (w *testCluster) serveRestored(restored *atomic.Pointer[api.Cluster]) string {
	processor, err := url.Parse(w.URL(0))
	if err != nil {
		w.t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(processor)
	proxy.Transport = w.HTTP().Transport
	return w.serve(func(rw http.ResponseWriter, r *http.Request) {
		switch view := restored.Load(); {
		case r.URL.Path == "/v1/events":
			rw.Header().Set("Content-Type", "text/event-stream")
			for wait.Sleep(r.Context(), 100*time.Millisecond) {
				if view = restored.Load(); view == nil {
					current, _ := w.Client().ClusterOf(r.Context(), w.URL(0))
					view = &current
				}
				data, _ := json.Marshal(view)
				_, _ = fmt.Fprintf(rw, "event: cluster\ndata: %s\n\n", data)
				_ = http.NewResponseController(rw).Flush()
			}
		case r.URL.Path == "/v1/height" && view != nil:
			_ = json.NewEncoder(rw).Encode(api.Height{Height: view.Height})
		default:
			proxy.ServeHTTP(rw, r)
		}
	})
}

// statusOf returns the HTTP status of a GET request.
func (w *testCluster) statusOf(url string) int {
	w.t.Helper()
	resp, err := w.HTTP().Get(url) //nolint:noctx // the node is in this process
	if err != nil {
		w.t.Fatal(err)
	}
	_ = resp.Body.Close()
	return resp.StatusCode
}
