package processor

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// request sends one request to node i without retrying it, and returns the response's status and body, or the error.
func (c *testCluster) request(i int, method, path string, body io.Reader) (string, error) {
	req, err := http.NewRequestWithContext(c.t.Context(), method, "http://"+c.cfgs[i].API.Listen+path, body)
	if err != nil {
		return "", err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	text, err := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.StatusCode, " ", string(text)), err
}

// postPayments sends count consecutive payments of a user to node i, as a batch if there are several.
func (c *testCluster) postPayments(i, user int, nonce, count uint64, wait api.Wait) (string, error) {
	var batch []api.TxRequest
	for k := range count {
		batch = append(batch, api.NewTxRequest(c.transfer(user, nonce+k, pub(c.proc), "1")))
	}
	body, err := json.Marshal(batch)
	if err != nil {
		return "", err
	}
	if count == 1 {
		body = body[1 : len(body)-1]
	}
	return c.request(i, http.MethodPost, "/v1/transactions?wait="+string(wait), bytes.NewReader(body))
}

func (c *testCluster) nonceOf(i, user int) uint64 {
	c.t.Helper()
	text, err := c.request(i, http.MethodGet, fmt.Sprintf("/v1/accounts/%x", pubKey(c.users[user])), nil)
	var account api.Account
	if err := errors.Join(err, json.Unmarshal([]byte(strings.TrimPrefix(text, "200 ")), &account)); err != nil {
		c.t.Fatalf("account of user %d: %s: %v", user, text, err)
	}
	return account.Nonce
}

// delayRoutes sets the one-way delay between all machines, including the client's.
func (c *testCluster) delayRoutes(delay time.Duration) {
	names := []string{"client"}
	for _, cfg := range c.cfgs {
		names = append(names, cfg.ID)
	}
	for _, from := range names {
		for _, to := range names {
			c.net.Change(from, to, func(r *simulated.Route) { r.Delay = delay })
		}
	}
}

func (c *testCluster) awaitReady(i int) {
	c.t.Helper()
	c.until("the node is ready", func() bool { return c.nodes[i].Ready() == nil })
}

// passCheck runs a load balancer's health check against node i.
func (c *testCluster) passCheck(i int, path string) {
	c.t.Helper()
	c.awaitReady(i)
	if got, err := c.request(i, http.MethodGet, path, nil); !strings.HasPrefix(got, "200 ") {
		c.t.Fatalf("%s: got %s, %v, want 200", path, got, err)
	}
}

// Plain HTTP clients keep their connections alive, and pay throughout a rolling restart. They move to the next node if
// a connection is refused. Any other error fails the test.
func TestRollingRestartFailsNoPayment(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, _ := running(t, size, nil)
				c.delayRoutes(10 * time.Millisecond)
				var done atomic.Bool
				var clients sync.WaitGroup
				paid := make([]uint64, len(c.users))
				for user := range c.users {
					clients.Go(func() {
						node, count := user%size, uint64(1+user%2)
						for !done.Load() {
							got, err := c.postPayments(node, user, paid[user], count, api.WaitFinal)
							switch {
							case errors.Is(err, syscall.ECONNREFUSED):
								node = (node + 1) % size
							case err != nil || strings.Contains(got, `"error"`):
								t.Errorf("node%d: got %s, %v, want a receipt", node+1, got, err)
								return
							default:
								paid[user] += count
							}
						}
					})
				}
				for i := range size {
					time.Sleep(300 * time.Millisecond)
					c.stop(i)
					c.start(i)
					c.awaitReady(i)
				}
				done.Store(true)
				clients.Wait()
				for user, want := range paid {
					if got := c.nonceOf(0, user); got != want || got == 0 {
						t.Errorf("user %d has nonce %d after %d receipts", user, got, want)
					}
				}
			})
		})
	}
}

// No client waits for a transaction that was accepted with 202, and only the node that accepted it would resend it.
func TestShutdownFinishesAcceptedTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := running(t, 3, nil)
		follower, other := (leader+1)%3, (leader+2)%3
		c.awaitReady(follower)
		c.nodes[leader].Kill()
		if err := <-c.nodes[leader].done; !errors.Is(err, fullnode.ErrKilled) {
			t.Fatalf("the leader stopped with %v", err)
		}
		c.nodes[leader] = nil
		if got, err := c.postPayments(follower, 0, 0, 1, api.WaitAccepted); !strings.HasPrefix(got, "202 ") {
			t.Fatalf("got %s, %v, want 202", got, err)
		}
		c.http.CloseIdleConnections()
		c.stop(follower)
		c.start(follower)
		c.awaitReady(other)
		if got := c.nonceOf(other, 0); got != 1 {
			t.Errorf("the nonce is %d, want 1: the accepted transaction was lost", got)
		}
	})
}

// A leader hands over at once, and then keeps serving until a load balancer has had time to notice.
func TestShutdownWarnsLoadBalancers(t *testing.T) {
	for _, path := range []string{"/readyz", "/leader"} {
		t.Run(path, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, leader := running(t, 3, nil)
				c.pay(leader, 1)
				c.passCheck(leader, path)
				c.nodes[leader].cancel()
				time.Sleep(50 * time.Millisecond)
				if !c.nodes[(leader+1)%3].Leading() && !c.nodes[(leader+2)%3].Leading() {
					t.Error("the leadership was not handed over before the wait")
				}
				if c.nodes[leader].Cluster().Ready {
					t.Error("the node tells its replicas that it is ready")
				}
				time.Sleep(800 * time.Millisecond)
				c.http.CloseIdleConnections()
				got, err := c.request(leader, http.MethodGet, "/readyz", nil)
				if !strings.HasPrefix(got, "503 ") || !strings.Contains(got, `"shutting_down"`) {
					t.Errorf("/readyz: got %s, %v, want 503 shutting_down", got, err)
				}
				if got, err := c.postPayments(leader, 1, 0, 1, api.WaitFinal); !strings.HasPrefix(got, "200 ") {
					t.Errorf("payment: got %s, %v, want 200", got, err)
				}
			})
		})
	}
}

// Neither an old health check nor an event stream delays a shutdown.
func TestShutdownDoesNotWaitWithoutLoadBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader := running(t, 3, nil)
		c.passCheck(leader, "/readyz") // a script has waited for the node to start
		var subscriber sync.WaitGroup
		defer subscriber.Wait()
		subscriber.Go(func() {
			if got, err := c.request(leader, http.MethodGet, "/v1/events", nil); err != nil {
				t.Errorf("event stream: got %s, %v, want it to end cleanly", got, err)
			}
		})
		time.Sleep(time.Second)
		started := time.Now()
		c.stop(leader)
		if took := time.Since(started); took > 50*time.Millisecond {
			t.Errorf("the shutdown took %v of virtual time", took)
		}
	})
}

// One client never finishes its request. The node keeps listening for its sake, because HAProxy would otherwise abort
// that request, but it stops listening in time to finish the payments of other clients.
func TestShutdownWithAStalledRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 1, nil)
		c.delayRoutes(20 * time.Millisecond)
		body, stalled := io.Pipe()
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stalled.Close() //nolint:errcheck // never fails
		clients.Go(func() { _, _ = c.request(0, http.MethodPost, "/v1/transactions", body) })
		time.Sleep(time.Second)
		started := time.Now()
		c.nodes[0].cancel()
		for nonce := uint64(0); ; nonce++ {
			got, err := c.postPayments(0, 0, nonce, 1, api.WaitFinal)
			if errors.Is(err, syscall.ECONNREFUSED) {
				break
			}
			if !strings.HasPrefix(got, "200 ") {
				t.Fatalf("payment %d: got %s, %v, want 200", nonce, got, err)
			}
		}
		if took := time.Since(started); took < 2*time.Second {
			t.Errorf("the node stopped listening after only %v of virtual time", took)
		}
		c.stop(0)
	})
}

func TestShutdownWithoutQuorumIsBounded(t *testing.T) {
	for name, killed := range map[string]bool{"until the timeout": false, "until the node fails": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, leader := running(t, 3, nil)
				c.pay(leader, 1)
				c.stop((leader + 1) % 3)
				c.stop((leader + 2) % 3)
				var client sync.WaitGroup
				defer client.Wait()
				client.Go(func() {
					if got, err := c.postPayments(leader, 1, 0, 1, api.WaitFinal); !strings.HasPrefix(got, "504 ") {
						t.Errorf("got %s, %v, want 504", got, err)
					}
				})
				time.Sleep(10 * time.Millisecond)
				n := c.nodes[leader]
				n.cancel()
				c.until("the node drains", n.fullNode.Draining)
				started, limit := time.Now(), fullnode.StopTimeout
				if killed {
					n.Kill()
					limit = time.Second
					c.nodes[leader] = nil
					if err := <-n.done; !errors.Is(err, fullnode.ErrKilled) {
						t.Errorf("the node stopped with %v, want the failure that ended its drain", err)
					}
				}
				c.stop(leader)
				if took := time.Since(started); took > limit {
					t.Errorf("the shutdown took %v of virtual time, want at most %v", took, limit)
				}
			})
		})
	}
}

// idleService is a service that only records whether it has been stopped.
type idleService struct {
	prometheus.Collector
	stopped atomic.Bool
}

func (s *idleService) Run(ctx context.Context) {
	<-ctx.Done()
	s.stopped.Store(true)
}

func (*idleService) Close() error { return nil }

// A draining node still receives history queries, which wait for its index. A bridge role must not start new work.
func TestOnlyTheIndexRunsDuringShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		role := &idleService{Collector: prometheus.NewGauge(prometheus.GaugeOpts{Name: "role"})}
		index := struct {
			*idleService
			server.Index
		}{idleService: &idleService{Collector: prometheus.NewGauge(prometheus.GaugeOpts{Name: "index"})}}
		c.startWith(0, func(n *Node) {
			if err := errors.Join(n.AddService(role), n.AddService(index)); err != nil {
				t.Fatal(err)
			}
		})
		c.passCheck(0, "/readyz")
		c.nodes[0].cancel()
		synctest.Wait()
		if !role.stopped.Load() || index.stopped.Load() {
			t.Errorf("role stopped: %t, index stopped: %t; want only the role", role.stopped.Load(), index.stopped.Load())
		}
	})
}
