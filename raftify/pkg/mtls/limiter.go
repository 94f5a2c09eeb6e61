package mtls

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"sync"
)

const (
	// memberAllowance is the number of connections from a member's host that the limiter closes only as a last resort.
	// It covers the connections that a member opens at once.
	memberAllowance = 8
	// maxMemberHosts limits the number of members' hosts that a limiter remembers.
	maxMemberHosts = 256
)

// HandshakeLimiter limits the number of incoming connections that have not authenticated yet. At the limit, it closes
// the oldest connection from the host that has the most, so that a flood displaces only its own connections. A flood
// from very many hosts has only one connection per host, so the limiter also favours the hosts of known members. It is
// safe for concurrent use.
type HandshakeLimiter struct {
	limit int

	mu          sync.Mutex
	pending     []*pendingConn // oldest first
	perHost     map[netip.Prefix]int
	memberHosts []netip.Prefix // least recently confirmed first
}

type pendingConn struct {
	conn      net.Conn
	host      netip.Prefix
	allowance int // how many connections from this host are disregarded when choosing a connection to close
}

// NewHandshakeLimiter returns a limiter for the given number of connections, which must be at least 1.
func NewHandshakeLimiter(limit int) *HandshakeLimiter {
	return &HandshakeLimiter{limit: limit, perHost: map[netip.Prefix]int{}}
}

// Add counts a connection that has just been accepted, and closes a connection if necessary. The caller must call
// release when conn has authenticated or has been closed. Further calls to release have no effect.
func (l *HandshakeLimiter) Add(conn net.Conn) (release func()) {
	added := &pendingConn{conn: conn, host: hostPrefix(conn.RemoteAddr())}
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.Contains(l.memberHosts, added.host) {
		added.allowance = memberAllowance
	}
	l.pending = append(l.pending, added)
	l.perHost[added.host]++
	if len(l.pending) > l.limit {
		// MaxFunc returns the first of several maximal elements, which is the oldest.
		victim := slices.MaxFunc(l.pending, func(a, b *pendingConn) int {
			return cmp.Compare(l.perHost[a.host]-a.allowance, l.perHost[b.host]-b.allowance)
		})
		l.remove(victim)
		_ = victim.conn.Close() // closing a TCP connection does not block
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.remove(added)
	}
}

// AddMemberHost records that this node has dialled addr and authenticated a member there.
func (l *HandshakeLimiter) AddMemberHost(addr net.Addr) {
	host := hostPrefix(addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.memberHosts = append(slices.DeleteFunc(l.memberHosts, func(h netip.Prefix) bool { return h == host }), host)
	if len(l.memberHosts) > maxMemberHosts {
		l.memberHosts = slices.Delete(l.memberHosts, 0, 1)
	}
}

// Len returns the number of connections that currently count towards the limit.
func (l *HandshakeLimiter) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.pending)
}

func (l *HandshakeLimiter) remove(c *pendingConn) {
	i := slices.Index(l.pending, c)
	if i < 0 {
		return
	}
	l.pending = slices.Delete(l.pending, i, i+1)
	if l.perHost[c.host]--; l.perHost[c.host] == 0 {
		delete(l.perHost, c.host)
	}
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
