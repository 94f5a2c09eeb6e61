package replica_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/replica"
)

// postOnce sends a transaction as a plain HTTP client does, and returns an error unless the status is 200.
func postOnce(c *http.Client, url string, tx *block.Tx) error {
	body, err := json.Marshal(api.NewTxRequest(tx))
	if err != nil {
		return err
	}
	//nolint:noctx // this test's own server
	resp, err := c.Post(url+"/v1/transactions", "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, text)
	}
	return err
}

// A replica that a load balancer has just checked reports its shutdown, and accepts payments for a moment longer.
func TestShutdownWarnsLoadBalancers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		r := w.start(w.config("replica1"))
		w.ready(r)
		check := func() string {
			resp, err := w.HTTP().Get(r.url + "/readyz") //nolint:noctx // this test's own server
			if err != nil {
				return err.Error()
			}
			defer resp.Body.Close() //nolint:errcheck // only read from
			text, _ := io.ReadAll(resp.Body)
			return fmt.Sprint(resp.StatusCode, " ", string(text))
		}
		if got := check(); !strings.HasPrefix(got, "200 ") {
			t.Fatalf("/readyz: got %s, want 200", got)
		}
		var stopping sync.WaitGroup
		defer stopping.Wait()
		stopping.Go(r.stop)
		time.Sleep(800 * time.Millisecond)
		if got := check(); !strings.HasPrefix(got, "503 ") || !strings.Contains(got, `"shutting_down"`) {
			t.Errorf("/readyz: got %s, want 503 shutting_down", got)
		}
		if r.Cluster().Ready {
			t.Error("the cluster status says that the replica is ready")
		}
		if err := postOnce(w.HTTP(), r.url, w.transfer("ann", 0)); err != nil {
			t.Error(err)
		}
		r.FullNode().Monitor.CheckNow()
		synctest.Wait()
		if problems := r.Status().Problems; len(problems) > 0 {
			t.Errorf("a shutdown is not a problem, but the replica reports %v", problems)
		}
	})
}

// Plain HTTP clients pay through HAProxy while every processor and every replica is restarted. No request may fail.
func TestHAProxyHidesARollingRestart(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const processors, senders = 3, 8
	w := makeAppCluster(t, processors, false, chain.Ledger())
	configs := []replica.Config{w.config("replica1"), w.config("replica2")}
	replicas := []*testReplica{w.start(configs[0]), w.start(configs[1])}
	w.ready(replicas...)
	for i := range processors {
		w.until("the processor is ready", func() bool { return serves(w.URL(i)) })
	}
	// On a busy machine, a healthy node can fail a few checks. TestHAProxyKeepsRequestsOfADrainingReplica shows that
	// a draining node is not marked down with the original setting.
	patient := func(text, _ string) string {
		return strings.Replace(text, "fall 2", "fall 99", 1) + "    stats uri /haproxy\n"
	}
	addr := func(i int) string { return strings.TrimPrefix(w.URL(i), "http://") }
	haproxy := balancers["haproxy"]
	urls := []string{
		startBalancer(t, haproxy.file, [2]string{replicas[0].APIAddr(), replicas[1].APIAddr()}, w.host, patient,
			haproxy.command...),
		startBalancer(t, haproxy.file, [2]string{addr(0), addr(1)}, w.host, func(text, dir string) string {
			return patient(text, dir) + "    server third " + addr(2) + "\n"
		}, haproxy.command...),
	}
	// Until a server has passed its first check, a single failure marks it down, whatever the value of fall.
	for i, servers := range []int{len(replicas), processors} {
		w.until("HAProxy has checked every server", func() bool { return countCheckedServers(urls[i]) == servers })
	}

	var done atomic.Bool
	var paid atomic.Int64
	var clients sync.WaitGroup
	defer clients.Wait()
	defer done.Store(true)
	for s := range senders {
		name, url := fmt.Sprint("sender", s), urls[s%len(urls)]
		clients.Go(func() {
			for nonce := uint64(0); !done.Load(); nonce++ {
				if err := postOnce(http.DefaultClient, url, w.transfer(name, nonce)); err != nil {
					t.Errorf("%s, payment %d: %v", name, nonce, err)
					return
				}
				paid.Add(1)
			}
		})
	}
	awaitPayments := func() {
		want := paid.Load() + 5*senders
		w.until("the clients have paid", func() bool { return paid.Load() >= want || t.Failed() })
	}
	awaitPayments()
	for i := range processors {
		w.Stop(i)
		w.Start(i)
		w.until("the processor is ready again", func() bool { return serves(w.URL(i)) })
		awaitPayments()
	}
	for i, cfg := range configs {
		replicas[i].stop()
		w.start(cfg)
		w.until("HAProxy uses the replica again", func() bool { return respondingNode(urls[0]) == cfg.ID })
		awaitPayments()
	}
	t.Logf("%d payments", paid.Load())
}

// countCheckedServers returns the number of servers that have passed their latest check, according to the statistics of
// the HAProxy at url.
func countCheckedServers(url string) int {
	resp, err := http.Get(url + "/haproxy;csv") //nolint:noctx // this test's own server
	if err != nil {
		return 0
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	text, _ := io.ReadAll(resp.Body)
	return strings.Count(string(text), "L7OK,")
}

// respondingNode returns the ID of the node to which the balancer at url sends a request, or "" if the request fails.
func respondingNode(url string) string {
	resp, err := http.Get(url + "/v1/status") //nolint:noctx // this test's own server
	if err != nil {
		return ""
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	var status api.Status
	_ = json.NewDecoder(resp.Body).Decode(&status)
	return status.ID
}

// fakeReplica responds to health checks as it is told to, and holds each POST until release is closed.
type fakeReplica struct {
	addr          string
	failure       atomic.Pointer[api.Code] // nil while the replica is ready
	checks, posts atomic.Int64
	release       chan struct{}
}

func startFakeReplica(t *testing.T) *fakeReplica {
	t.Helper()
	f := &fakeReplica{release: make(chan struct{})}
	s := httptest.NewServer(http.HandlerFunc(func(resp http.ResponseWriter, r *http.Request) {
		switch code := f.failure.Load(); {
		case r.Method == http.MethodPost:
			f.posts.Add(1)
			select {
			case <-f.release:
			case <-t.Context().Done():
			}
		case code != nil:
			f.checks.Add(1)
			resp.WriteHeader(http.StatusServiceUnavailable)
			_ = json.NewEncoder(resp).Encode((&api.Error{Code: *code}).Body())
		default:
			f.checks.Add(1)
			_, _ = io.WriteString(resp, readyBody)
		}
	}))
	t.Cleanup(s.Close)
	f.addr = s.Listener.Addr().String()
	return f
}

// HAProxy aborts the requests of a replica that is not ready, but not those of a replica that is shutting down. In
// either case, new requests go to another replica.
func TestHAProxyKeepsRequestsOfADrainingReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for code, wantKept := range map[api.Code]bool{api.CodeShuttingDown: true, api.CodeNotReady: false} {
		t.Run(string(code), func(t *testing.T) {
			t.Parallel()
			w := makeAppCluster(t, 1, false, chain.Ledger())
			first, second := startFakeReplica(t), startFakeReplica(t)
			second.failure.Store(new(api.CodeNotReady))
			close(second.release)
			patient := func(text, _ string) string { return strings.Replace(text, "600ms", "30s", 1) } // for busy machines
			haproxy := balancers["haproxy"]
			url := startBalancer(t, haproxy.file, [2]string{first.addr, second.addr}, w.host, patient, haproxy.command...)
			awaitChecks := func(f *fakeReplica) {
				want := f.checks.Load() + 3 // HAProxy has acted on two checks when it starts the third
				w.until("HAProxy has noticed", func() bool { return f.checks.Load() >= want })
			}
			awaitChecks(second)
			inFlight, tx := make(chan error, 1), w.transfer("ann", 0)
			go func() { inFlight <- postOnce(http.DefaultClient, url, tx) }()
			w.until("the first replica has the request", func() bool { return first.posts.Load() == 1 })
			second.failure.Store(nil)
			first.failure.Store(&code)
			awaitChecks(first)
			awaitChecks(second)

			close(first.release)
			if err := <-inFlight; (err == nil) != wantKept {
				t.Errorf("the request in flight ended with %v; want it to succeed: %t", err, wantKept)
			}
			const later = 4
			for range later {
				if err := postOnce(http.DefaultClient, url, tx); err != nil {
					t.Error(err)
				}
			}
			if a, b := first.posts.Load(), second.posts.Load(); a != 1 || b != later {
				t.Errorf("the replicas received %d and %d requests, want 1 and %d", a, b, later)
			}
		})
	}
}
