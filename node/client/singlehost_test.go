package client_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// singleHostClient returns a client for a host name that has one address for each handler.
func singleHostClient(t *testing.T, nodes ...http.HandlerFunc) *client.Client {
	t.Helper()
	network := simulated.NewNetwork(rand.New(rand.NewPCG(1, 1)))
	var ips []net.IPAddr
	for i, handler := range nodes {
		ip := netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)})
		l, err := network.NewHost(ip.String(), ip).Listen(t.Context(), "tcp", ip.String()+":80")
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
		go func() { _ = server.Serve(l) }()
		t.Cleanup(func() { _ = server.Close() })
		ips = append(ips, net.IPAddr{IP: ip.AsSlice()})
	}
	own := network.NewHost("client", netip.MustParseAddr("127.0.1.1"))
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if address == "api.test:80" {
			httptrace.ContextClientTrace(ctx).DNSDone(httptrace.DNSDoneInfo{Addrs: ips})
			return nil, ctx.Err()
		}
		return own.DialContext(ctx, network, address)
	}
	c, err := client.New([]string{"http://api.test"}, client.Options{HTTP: client.NewHTTP(dial)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// The first address of a name accepts connections, but its node cannot serve. There are as many concurrent calls as
// addresses, so the client would return to that node if every failure advanced by one address.
func TestSingleHostLeavesFailedNode(t *testing.T) {
	for name, broken := range map[string]http.HandlerFunc{
		"cut off": refuse(503, api.CodeNoLeader),
		"frozen":  func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := singleHostClient(t, broken, respondEmpty)
			var calls sync.WaitGroup
			for range 2 {
				calls.Go(func() {
					if _, err := c.ReadIndex(within(t, time.Minute)); err != nil {
						t.Errorf("%s: %v", name, err)
					}
				})
			}
			calls.Wait()
		})
	}
}

// A partitioned node closes every stream immediately, so the client must move to the name's next address.
func TestSingleHostMovesStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, reached := context.WithCancel(within(t, time.Minute))
		defer reached()
		cutOff := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Type", "text/event-stream") }
		c := singleHostClient(t, cutOff, func(http.ResponseWriter, *http.Request) { reached() })
		for _, err := range c.Events(ctx, 1) {
			t.Fatalf("unexpected event, or error: %v", err)
		}
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			t.Error("the stream stayed with the first address")
		}
	})
}
