package processor

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/client"
)

// TestClusterUnderFloods floods the listeners of all nodes from one address, with several attacks at once. Other
// clients must still be served, and a request with a foreign Host header must still be refused.
func TestClusterUnderFloods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) {
			cfg.Limits.Connections = 48
			cfg.Limits.ConcurrentSubmits = 12
			cfg.Limits.ConcurrentReads = 12
			cfg.Limits.EventStreams = 12
			cfg.Limits.HeldBytes = 2 * cfg.Limits.BodyBytes
		})
		for i := range c.cfgs {
			c.cfgs[i].Sync.Listen = address(i) + ":7003"
		}
		c.startAll()
		c.leader()
		strangers := c.net.NewHost("strangers", netip.MustParseAddr("127.0.2.1"))
		const host = " HTTP/1.1\r\nHost: localhost\r\n"
		for i, n := range c.nodes {
			readers := n.ReadersAddr().String()
			for _, flood := range []struct{ addr, request string }{
				{n.APIAddr(), ""},
				{
					n.APIAddr(),
					"POST /v1/transactions" + host + "Expect: 100-continue\r\nContent-Length: 1000000\r\n\r\n",
				},
				{n.APIAddr(), "GET /v1/events" + host + "\r\n"},
				{n.APIAddr(), "GET /v1/blocks" + host},
				{c.cfgs[i].Listen, ""},
				{readers, ""},
				{readers, "POST /sync/v1/nodes" + host + "Content-Length: 1000\r\n\r\n"},
			} {
				for range 30 {
					conn, err := strangers.DialContext(t.Context(), "tcp", flood.addr)
					if err != nil {
						t.Fatal(err)
					}
					defer conn.Close() //nolint:errcheck // must stay open until the test ends
					_, _ = io.WriteString(conn, flood.request)
				}
			}
		}
		for i := range c.nodes {
			user, err := client.New([]string{c.url(i)}, client.Options{HTTP: c.http})
			if err != nil {
				t.Fatal(err)
			}
			defer user.Close()
			for nonce := range uint64(5) {
				ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
				if _, err := user.Submit(ctx, c.transfer(i, nonce, pub(c.users[7]), "1")); err != nil {
					t.Errorf("transaction %d by node%d: %v", nonce, i+1, err)
				}
				cancel()
			}
			for _, url := range []string{
				c.url(i) + "/v1/status",
				fmt.Sprintf("http://%s/sync/v1/states", c.nodes[i].ReadersAddr()),
			} {
				for host, want := range map[string]int{
					"":             http.StatusOK,
					"evil.example": http.StatusMisdirectedRequest,
				} {
					req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
					if err != nil {
						t.Fatal(err)
					}
					req.Host = host
					resp, err := c.http.Transport.RoundTrip(req)
					if err != nil {
						t.Errorf("%s: %v", url, err)
						continue
					}
					_ = resp.Body.Close()
					if resp.StatusCode != want {
						t.Errorf("%s for host %q: %s", url, host, resp.Status)
					}
				}
			}
		}
	})
}
