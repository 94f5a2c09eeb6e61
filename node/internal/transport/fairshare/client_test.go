package fairshare

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
)

// TestProxies verifies that clients behind a trusted proxy are identified by X-Forwarded-For, and that the header is
// ignored in other requests.
func TestProxies(t *testing.T) {
	p := Proxies{
		netip.MustParsePrefix("127.0.0.3/32"), netip.MustParsePrefix("10.1.0.0/16"),
		netip.MustParsePrefix("2001:db8:1::/48"),
	}
	for _, c := range []struct {
		from      string
		forwarded []string
		client    string
	}{
		{"127.0.0.3:80", []string{"192.0.2.1"}, "192.0.2.1"},
		{"[::ffff:127.0.0.3]:80", []string{"192.0.2.1"}, "192.0.2.1"},
		{"127.0.0.3:80", []string{"198.51.100.7, 192.0.2.1"}, "192.0.2.1"}, // the client itself sent the first one
		{"127.0.0.3:80", []string{"198.51.100.7", "192.0.2.1"}, "192.0.2.1"},
		{"127.0.0.3:80", []string{"192.0.2.1, 10.1.2.3"}, "192.0.2.1"}, // two proxies in a row
		{"127.0.0.3:80", []string{"10.1.2.4,10.1.2.3"}, "10.1.2.4"},
		{"127.0.0.3:80", []string{"192.0.2.3:4711"}, "192.0.2.3"},
		{"[2001:db8:1::5]:80", []string{"2001:db8:2::1"}, "2001:db8:2::"},
		{"127.0.0.3:80", []string{"[2001:db8:2::2]:80"}, "2001:db8:2::"},
		{"127.0.0.3:80", nil, "127.0.0.3"},
		{"127.0.0.3:80", []string{"unknown"}, "127.0.0.3"},
		{"127.0.0.3:80", []string{"192.0.2.1, unknown"}, "127.0.0.3"},
		{"127.0.0.4:80", []string{"192.0.2.9"}, "127.0.0.4"},
	} {
		r := &http.Request{RemoteAddr: c.from, Header: http.Header{"X-Forwarded-For": c.forwarded}}
		if got := p.Client(r, ""); got != ParseClient(c.client) {
			t.Errorf("%s for %q is %v, want %s", c.from, c.forwarded, got, c.client)
		}
	}
	// Each connection from a proxy counts as a separate client.
	one, other := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 3), Port: 1}, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 3), Port: 2}
	if p.connClient(one) == p.connClient(other) {
		t.Error("two connections of a proxy are one client")
	}
	one.IP, other.IP = net.IPv4(127, 0, 0, 4), net.IPv4(127, 0, 0, 4)
	if p.connClient(one) != p.connClient(other) {
		t.Error("two connections of a client are two clients")
	}
}

// TestTokensAndForwardedClients verifies that a request's token identifies its client, unless a trusted replica passes
// on a different client.
func TestTokensAndForwardedClients(t *testing.T) {
	p := Proxies{netip.MustParsePrefix("10.1.0.0/16")}
	passed := http.Header{}
	SetForwardedFor(WithClient(t.Context(), tokenClient("shop")), passed)
	shop := passed.Get("X-Forwarded-For")
	for _, c := range []struct {
		from, forwarded string
		want            Client
	}{
		{"192.0.2.1:80", "", "token:own"},
		{"10.1.0.1:80", "192.0.2.1", "token:own"},
		{"10.1.0.1:80", shop, "token:shop"},
		{"10.1.0.1:80", shop + ", 10.1.0.2", "token:shop"}, // a replica behind a load balancer
		{"192.0.2.1:80", shop, "token:own"},
		{"10.1.0.1:80", shop + ", 192.0.2.1", "token:own"}, // a stranger behind a load balancer
		{"10.1.0.1:80", "_", "token:own"},
		{"10.1.0.1:80", "_" + strings.Repeat("x", MaxClientBytes+1), "token:own"},
	} {
		r := &http.Request{RemoteAddr: c.from, Header: http.Header{"X-Forwarded-For": {c.forwarded}}}
		if got := p.Client(r, "own"); got != c.want {
			t.Errorf("%s for %q is %v, want %s", c.from, c.forwarded, got, c.want)
		}
	}
}
