package replica_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// tlsSettings matches everything in the balancers' config files that enables TLS.
var tlsSettings = regexp.MustCompile(`(?m)^ +(default-server ssl|ssl_|proxy_ssl_).*\n| ssl crt .*| ssl\b`)

// startBalancer is like [runBalancer], but without TLS on either side. It returns the balancer's URL.
func startBalancer(t *testing.T, file string, replicas [2]string, host string, fill func(text, dir string) string,
	command ...string,
) string {
	t.Helper()
	return "http://" + runBalancer(t, file, replicas, host, func(text, dir string) string {
		return fill(strings.ReplaceAll(tlsSettings.ReplaceAllString(text, ""), "https://", "http://"), dir)
	}, command...)
}

// runBalancer runs a load balancer with its config file from scripts/balancers, and returns its address. fill adapts
// the file to this machine.
func runBalancer(t *testing.T, file string, replicas [2]string, host string, fill func(text, dir string) string,
	command ...string,
) string {
	t.Helper()
	if _, err := exec.LookPath(command[0]); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("%v: CI needs this program", err)
		}
		t.Skip(err)
	}
	text, err := os.ReadFile(filepath.Join("../../../scripts/balancers", file))
	if err != nil {
		t.Fatal(err)
	}
	dir, addr := t.TempDir(), freeAddr(t, host)
	filled := strings.NewReplacer("10.0.0.11:7002", replicas[0], "10.0.0.12:7002", replicas[1],
		"bind :7002", "bind "+addr, "listen 7002", "listen "+addr).Replace(fill(string(text), dir))
	path := filepath.Join(dir, file)
	if err := os.WriteFile(path, []byte(filled), 0o600); err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), command[0], append(command[1:], path)...) // killed when the test ends
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }          // a master process also ends its workers
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("%s: %s", command[0], out.String())
		}
	})
	return addr
}

var balancers = map[string]struct {
	file    string
	fill    func(text, dir string) string
	command []string
}{
	"haproxy": {"haproxy.cfg", func(text, _ string) string { return text }, []string{"haproxy", "-db", "-f"}},
	"nginx": {"nginx.conf", func(text, dir string) string {
		return "daemon off;\nmaster_process off;\nerror_log stderr;\npid " + dir + "/pid;\n" +
			strings.Replace(text, "http {",
				"http {\nclient_body_temp_path "+dir+"/body;\nproxy_temp_path "+dir+"/proxy;\n"+
					"fastcgi_temp_path "+dir+"/f;\nuwsgi_temp_path "+dir+"/u;\nscgi_temp_path "+dir+"/s;\n", 1)
	}, []string{"nginx", "-c"}},
}

// TestBalancers kills a replica behind each supported load balancer. No read may fail, and each transaction must take
// effect exactly once.
func TestBalancers(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, test := range balancers {
		t.Run(name, func(t *testing.T) {
			w := makeCluster(t) // the balancers are real processes
			replicas := []*testReplica{w.start(w.config("replica1")), w.start(w.config("replica2"))}
			w.ready(replicas...)
			addrs := [2]string{replicas[0].APIAddr(), replicas[1].APIAddr()}
			// When the health check fails, HAProxy closes every request that is assigned to the replica, including a
			// read that it was about to retry elsewhere. TestHAProxyEndsRequestsOfASilentReplica covers that option.
			// Without it, the retries alone must save every read.
			fill := func(text, dir string) string {
				return test.fill(strings.Replace(text, " on-marked-down shutdown-sessions", "", 1), dir)
			}
			url := startBalancer(t, test.file, addrs, w.host, fill, test.command...)
			w.until("the balancer serves", func() bool { return serves(url) })
			w.load(url, replicas[0].Kill)
		})
	}
}

// Only one replica holds a snapshot's height, so the balancers must not spread its reads.
func TestBalancersKeepASnapshotOnOneReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, test := range balancers {
		t.Run(name, func(t *testing.T) {
			app, _ := squaresVersions()
			w := makeAppCluster(t, 1, false, app)
			var replicas []*testReplica
			for _, id := range []string{"replica1", "replica2"} {
				cfg := w.config(id)
				cfg.Apps = []chain.App{app}
				replicas = append(replicas, w.start(cfg))
			}
			w.ready(replicas...)
			addrs := [2]string{replicas[0].APIAddr(), replicas[1].APIAddr()}
			// On a busy machine, a health check can time out, which moves the client to the other replica.
			fill := func(text, dir string) string { return test.fill(strings.Replace(text, "fall 2", "fall 99", 1), dir) }
			url := startBalancer(t, test.file, addrs, w.host, fill, test.command...)
			w.until("the balancer serves", func() bool { return serves(url) })
			c, err := client.New([]string{url}, client.Options{})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()

			w.Send("ann", fillSquares{Count: 1})
			s, err := c.Snapshot(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			const laterBlocks = 20 // more than a replica keeps in memory
			for range laterBlocks {
				w.Send("ann", fillSquares{Count: laterBlocks})
			}
			for key := range laterBlocks {
				if e, err := s.MapEntry(t.Context(), "math/squares", key); err != nil || e.Present != (key == 0) {
					t.Fatalf("key %d: got %+v, %v", key, e, err)
				}
			}
		})
	}
}

// readyBody is the response of a fake replica to a health check.
const readyBody = `{"status":"ready"}`

func serves(url string) bool {
	resp, err := http.Get(url + "/readyz") //nolint:noctx // polls this test's own server
	if err != nil {
		return false
	}
	_ = resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// TestBalancersRepeatNoTransaction covers a replica that accepts a transaction and then dies. If the balancer retried,
// the other replica would reject the transaction although the first attempt might still execute. The client must not
// receive that rejection.
func TestBalancersRepeatNoTransaction(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, test := range balancers {
		t.Run(name, func(t *testing.T) {
			w := makeCluster(t)
			var posts atomic.Int64
			var addrs [2]string
			for i := range addrs {
				replica := httptest.NewServer(http.HandlerFunc(func(resp http.ResponseWriter, r *http.Request) {
					if r.Method != http.MethodPost {
						_, _ = io.WriteString(resp, readyBody)
						return
					}
					if posts.Add(1) == 1 {
						panic(http.ErrAbortHandler)
					}
					resp.WriteHeader(http.StatusUnprocessableEntity)
				}))
				t.Cleanup(replica.Close)
				addrs[i] = replica.Listener.Addr().String()
			}
			url := startBalancer(t, test.file, addrs, w.host, test.fill, test.command...)
			w.until("the balancer serves", func() bool { return serves(url) })
			// This request reuses the earlier connection if the balancer allows keep-alive. That matters because a
			// browser retries a POST if a reused connection closes without a response.
			//nolint:noctx // this test's own server
			resp, err := http.Post(url+"/v1/transactions", "application/json", strings.NewReader("{}"))
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			if resp.StatusCode != http.StatusBadGateway {
				t.Errorf("the client got %s", resp.Status)
			}
			if n := posts.Load(); n != 1 {
				t.Errorf("the replicas got the transaction %d times", n)
			}
		})
	}
}

// TestHAProxyEndsRequestsOfASilentReplica covers a replica that accepts a transaction and then loses power, so that it
// neither responds nor closes its connections. HAProxy's health check must abort the request without retrying it on the
// other replica. Otherwise the client would wait a minute for the timeout in the config file.
func TestHAProxyEndsRequestsOfASilentReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	w := makeCluster(t)
	var posts atomic.Int64
	var addrs [2]string
	for i := range addrs {
		var dead atomic.Bool
		replica := httptest.NewServer(http.HandlerFunc(func(resp http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				posts.Add(1)
				dead.Store(true)
			}
			if dead.Load() {
				<-t.Context().Done()
				return
			}
			_, _ = io.WriteString(resp, readyBody)
		}))
		t.Cleanup(replica.Close)
		addrs[i] = replica.Listener.Addr().String()
	}
	haproxy := balancers["haproxy"]
	url := startBalancer(t, haproxy.file, addrs, w.host, haproxy.fill, haproxy.command...)
	w.until("the balancer serves", func() bool { return serves(url) })
	started := time.Now()
	//nolint:noctx // this test's own server
	resp, err := (&http.Client{Timeout: 30 * time.Second}).Post(url+"/v1/transactions", "", strings.NewReader("{}"))
	t.Logf("the request has ended after %v", time.Since(started))
	if err == nil {
		_ = resp.Body.Close()
	}
	if os.IsTimeout(err) || err == nil && resp.StatusCode < http.StatusInternalServerError {
		t.Errorf("the client got %v, %v", resp, err)
	}
	if n := posts.Load(); n != 1 {
		t.Errorf("the replicas got the transaction %d times", n)
	}
}

// load sends transactions and reads through url, and calls kill halfway through. The Go client retries transactions,
// but each read is sent only once. No request may fail.
func (w *testCluster) load(url string, kill func()) {
	t := w.t
	c, err := client.New([]string{url}, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	const senders, each = 8, 30
	var sent atomic.Int64
	var all sync.WaitGroup
	for s := range senders {
		name := fmt.Sprintf("sender%d", s)
		all.Go(func() {
			for nonce := range uint64(each) {
				if sent.Add(1) == senders*each/2 {
					kill()
				}
				var resp *http.Response
				_, err := c.Submit(ctx, w.transfer(name, nonce))
				if err == nil {
					//nolint:noctx // this test's own server
					resp, err = http.Get(fmt.Sprintf("%s/v1/accounts/%x", url, key(name)))
				}
				if err != nil {
					t.Errorf("%s, transaction %d: %v", name, nonce, err)
					return
				}
				text, _ := io.ReadAll(resp.Body)
				_ = resp.Body.Close()
				var a api.Account
				if err := json.Unmarshal(text, &a); resp.StatusCode != http.StatusOK || err != nil ||
					a.Nonce != nonce+1 {
					t.Errorf("%s, transaction %d: %s %s", name, nonce, resp.Status, text)
					return
				}
			}
		})
	}
	all.Wait()
	a, err := w.Client().Account(t.Context(), key("carol"))
	if err != nil || a.Balances[chain.NativeAsset] != fmt.Sprint(senders*each) {
		t.Errorf("the receiver has %+v %v, want %d", a, err, senders*each)
	}
}
