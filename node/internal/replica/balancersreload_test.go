package replica_test

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
)

// startFakeReplicas starts two servers that pass every health check, and leave the other requests to handle.
func startFakeReplicas(t *testing.T, handle func(replica int, resp http.ResponseWriter, r *http.Request),
) (addrs [2]string) {
	t.Helper()
	for i := range addrs {
		replica := httptest.NewServer(http.HandlerFunc(func(resp http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/readyz" {
				_, _ = io.WriteString(resp, readyBody)
			} else {
				handle(i, resp, r)
			}
		}))
		t.Cleanup(replica.Close)
		addrs[i] = replica.Listener.Addr().String()
	}
	return addrs
}

func statusOf(t *testing.T, method, url string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	return resp.StatusCode
}

// Every replica responds to /leader with 503, which must not make a balancer give up on it. A read that only one replica
// refuses still reaches the other, but a refused transaction is not repeated.
func TestBalancersDoNotBlameReplicasFor503(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, test := range balancers {
		t.Run(name, func(t *testing.T) {
			w := makeCluster(t)
			var refusedPosts atomic.Int64
			addrs := startFakeReplicas(t, func(replica int, resp http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/refused" {
					refusedPosts.Add(1)
				}
				if r.URL.Path == "/leader" || r.URL.Path == "/refused" || r.URL.Path == "/v1/assets" && replica == 0 {
					resp.WriteHeader(http.StatusServiceUnavailable)
				}
			})
			url := startBalancer(t, test.file, addrs, w.host, test.fill, test.command...)
			w.until("the balancer serves", func() bool { return serves(url) })
			const rounds = 10
			for range rounds {
				for _, step := range []struct {
					method, path string
					want         int
				}{
					{http.MethodGet, "/leader", http.StatusServiceUnavailable},
					{http.MethodHead, "/leader", http.StatusServiceUnavailable},
					{http.MethodPost, "/v1/transactions", http.StatusOK},
					{http.MethodGet, "/v1/assets", http.StatusOK},
					{http.MethodPost, "/refused", http.StatusServiceUnavailable},
				} {
					if got := statusOf(t, step.method, url+step.path); got != step.want {
						t.Fatalf("%s %s: got %d, want %d", step.method, step.path, got, step.want)
					}
				}
			}
			if n := refusedPosts.Load(); n != rounds {
				t.Errorf("the replicas got %d refused transactions %d times", rounds, n)
			}
		})
	}
}

// reloadGrace matches the settings that limit how long a reloaded balancer's old processes keep their connections.
var reloadGrace = regexp.MustCompile(`(hard-stop-after|worker_shutdown_timeout) 40s`)

// After a reload, the old process ends the event streams, which never end by themselves.
func TestBalancersFinishAReload(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, test := range balancers {
		t.Run(name, func(t *testing.T) {
			w := makeCluster(t)
			addrs := startFakeReplicas(t, func(_ int, resp http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(resp, "retry: 1000\n\n")
				_ = http.NewResponseController(resp).Flush()
				<-r.Context().Done()
			})
			var pidFile string
			fill := func(text, dir string) string {
				pidFile = filepath.Join(dir, "pid")
				text = reloadGrace.ReplaceAllString(test.fill(text, dir), "$1 1s")
				return strings.NewReplacer("master_process off;\n", "", "global\n",
					"global\nmaster-worker\npidfile "+pidFile+"\n").Replace(text)
			}
			url := startBalancer(t, test.file, addrs, w.host, fill, test.command...)
			w.until("the balancer serves", func() bool { return serves(url) })
			text, _ := os.ReadFile(pidFile)
			master, err := strconv.Atoi(strings.TrimSpace(string(text)))
			if err != nil {
				t.Fatal(err)
			}
			resp, err := http.Get(url + "/v1/events") //nolint:noctx // this test's own server
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close() //nolint:errcheck // only read from
			stream := bufio.NewReader(resp.Body)
			if _, err := stream.ReadString('\n'); err != nil {
				t.Fatal(err)
			}
			var ended atomic.Bool
			go func() {
				_, _ = io.Copy(io.Discard, stream)
				ended.Store(true)
			}()
			reload := map[string]syscall.Signal{"nginx": syscall.SIGHUP, "haproxy": syscall.SIGUSR2}[name]
			if err := syscall.Kill(master, reload); err != nil {
				t.Fatal(err)
			}
			w.until("the old process ends the stream", ended.Load)
			w.until("the new process serves", func() bool { return serves(url) })
		})
	}
}

// nginx has no health checks, so a refused read must take a replica out of service.
func TestNginxAvoidsAReplicaThatIsNotReady(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	w, nginx := makeCluster(t), balancers["nginx"]
	addrs := startFakeReplicas(t, func(replica int, resp http.ResponseWriter, _ *http.Request) {
		if replica == 0 {
			resp.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	fill := func(text, dir string) string {
		return nginx.fill(strings.ReplaceAll(text, "fail_timeout=1s", "fail_timeout=1h"), dir)
	}
	url := startBalancer(t, nginx.file, addrs, w.host, fill, nginx.command...)
	w.until("the balancer serves", func() bool { return serves(url) })
	for i := range 10 {
		method, path := http.MethodPost, "/v1/transactions"
		if i < len(addrs) {
			method, path = http.MethodGet, "/v1/accounts/ab"
		}
		if got := statusOf(t, method, url+path); got != http.StatusOK {
			t.Errorf("%s %s: got %d", method, path, got)
		}
	}
}
