package mtls

import (
	"net"
	"net/netip"
	"testing"
)

type fakeConn struct {
	net.Conn
	from   string
	closed bool
}

func (c *fakeConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.from))
}

func (c *fakeConn) Close() error {
	c.closed = true
	return nil
}

// If there are too many unauthenticated connections, the limiter closes the oldest connection of the host that has the
// most. Other hosts are not affected.
func TestFloodDisplacesOnlyItself(t *testing.T) {
	const limit = 16
	limiter := NewHandshakeLimiter(limit)
	var releases []func()
	connect := func(from string) *fakeConn {
		c := &fakeConn{from: from}
		releases = append(releases, limiter.Add(c))
		return c
	}
	member := connect("[2001:db8::1]:5")
	releases[0]() // it has authenticated
	early := connect("192.0.2.1:5")
	var flood []*fakeConn
	for i := range byte(3 * limit) { // many addresses in the member's /64 network
		ip := netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, 15: i})
		flood = append(flood, connect(netip.AddrPortFrom(ip, 5).String()))
	}
	late := connect("192.0.2.2:5")
	for i, c := range flood {
		if want := i < len(flood)-(limit-2); c.closed != want {
			t.Errorf("connection %d of the flood: closed = %v, want %v", i, c.closed, want)
		}
	}
	if member.closed || early.closed || late.closed || limiter.Len() != limit {
		t.Errorf("closed: member %v, early %v, late %v; %d pending", member.closed, early.closed, late.closed, limiter.Len())
	}
	for _, release := range releases {
		release()
	}
	if limiter.Len() != 0 || len(limiter.perHost) != 0 {
		t.Errorf("%d connections and %d hosts remain", limiter.Len(), len(limiter.perHost))
	}
}

// A flood with one connection per host does not displace the connections that a member opens at once. A member's host
// cannot take more than that allowance.
func TestFloodFromManyHostsSparesMembers(t *testing.T) {
	const limit, excess = 16, 2
	limiter := NewHandshakeLimiter(limit)
	limiter.AddMemberHost(&net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 7000})
	member := make([]fakeConn, excess+memberAllowance)
	for i := range member {
		member[i].from = "192.0.2.1:5"
		limiter.Add(&member[i])
	}
	for i := range byte(3 * limit) {
		limiter.Add(&fakeConn{from: netip.AddrPortFrom(netip.AddrFrom4([4]byte{198, 51, 100, i}), 5).String()})
	}
	for i, c := range member {
		if want := i < excess; c.closed != want {
			t.Errorf("connection %d of the member: closed = %v, want %v", i, c.closed, want)
		}
	}
}
