package driver

import (
	"net"
	"net/netip"
	"slices"
	"sync"
)

// maxUnauthenticated is the maximum number of incoming connections that may be waiting to authenticate. A genuine
// member needs only one round trip to do so.
const maxUnauthenticated = 64

// incomingConns tracks incoming connections until they are closed or handed to memberlist. When too many are
// unauthenticated, it closes the oldest connection from the remote address that has the most. The zero value is ready
// to use.
type incomingConns struct {
	mu     sync.Mutex
	all    []*incomingConn // oldest first
	closed bool
}

type incomingConn struct {
	conn          net.Conn
	from          netip.Prefix
	authenticated bool
}

func (v *incomingConns) add(conn net.Conn) *incomingConn {
	in := &incomingConn{conn: conn, from: hostPrefix(conn.RemoteAddr())}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed {
		_ = conn.Close()
		return in
	}
	v.all = append(v.all, in)
	held, unauthenticated := map[netip.Prefix]int{}, 0
	for _, o := range v.all {
		if !o.authenticated {
			held[o.from]++
			unauthenticated++
		}
	}
	if unauthenticated <= maxUnauthenticated {
		return in
	}
	var out *incomingConn
	for _, o := range v.all {
		if !o.authenticated && (out == nil || held[o.from] > held[out.from]) {
			out = o
		}
	}
	v.remove(out)
	_ = out.conn.Close()
	return in
}

// hostPrefix returns the prefix that identifies a remote host: its IPv4 address, or its /64 network for IPv6, because a
// single host may control an entire /64.
func hostPrefix(a net.Addr) netip.Prefix {
	tcp, ok := a.(*net.TCPAddr)
	if !ok {
		return netip.Prefix{}
	}
	ip := tcp.AddrPort().Addr().Unmap().WithZone("")
	bits := 64
	if ip.Is4() {
		bits = 32
	}
	p, _ := ip.Prefix(bits) // cannot fail
	return p
}

// markAuthenticated marks a connection as coming from a member, which exempts it from the limit.
func (v *incomingConns) markAuthenticated(in *incomingConn) {
	v.mu.Lock()
	defer v.mu.Unlock()
	in.authenticated = true
}

func (v *incomingConns) done(in *incomingConn) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.remove(in)
}

func (v *incomingConns) remove(in *incomingConn) {
	if i := slices.Index(v.all, in); i >= 0 {
		v.all = slices.Delete(v.all, i, i+1)
	}
}

// close closes all tracked connections, and any that are added later.
func (v *incomingConns) close() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.closed = true
	for _, in := range v.all {
		_ = in.conn.Close()
	}
	v.all = nil
}
