package driver

import (
	"net"
	"net/netip"
	"slices"
	"sync"
)

// maxUnauthenticated is how many open connections may be unauthenticated. A member needs one round trip to
// authenticate.
const maxUnauthenticated = 64

// incomingConns holds the incoming connections until they are passed to memberlist. If too many are unauthenticated,
// the remote address with most of them loses its oldest one. The zero value is ready to use.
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
	in := &incomingConn{conn: conn, from: origin(conn.RemoteAddr())}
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

// origin returns the address of a host. For IPv6 it returns the /64 network, which a single host may have.
func origin(a net.Addr) netip.Prefix {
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

// authenticated notes that a connection is from a member.
func (v *incomingConns) authenticated(in *incomingConn) {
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

// close closes all connections, including later ones.
func (v *incomingConns) close() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.closed = true
	for _, in := range v.all {
		_ = in.conn.Close()
	}
	v.all = nil
}
