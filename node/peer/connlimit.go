package peer

import (
	"net"
	"net/netip"

	"github.com/baton-ha/baton/node/fairshare"
)

// connLimiter bounds the incoming connections. When the limit of unauthenticated connections is reached, the address
// with the most of them loses its oldest one. Peers prove their key within milliseconds, so clients without a key
// cannot block them.
type connLimiter struct {
	pending       *fairshare.Pool // connections without a proved key
	authenticated *fairshare.Pool // authenticated connections; they are never displaced
}

func newConnLimiter(maxPending, maxOpen int) *connLimiter {
	return &connLimiter{fairshare.NewPool(int64(maxPending)), fairshare.NewPool(int64(maxOpen - maxPending))}
}

// enter returns a place for a new connection, or nil if there is none.
func (l *connLimiter) enter(c net.Conn) *fairshare.Place {
	place := l.pending.Take(fairshare.ClientOf(c.RemoteAddr()), 1, func() { _ = c.Close() }) // does not block
	if place != nil {
		place.SetIdle(true)
	}
	return place
}

// admit moves an authenticated connection to the second pool. It returns nil if the connection was displaced before or
// the pool is full. The pool counts all peers as one client, so that no peer displaces another.
func (l *connLimiter) admit(pending *fairshare.Place) *fairshare.Place {
	if !pending.Release() {
		return nil
	}
	return l.authenticated.Take(netip.AddrPort{}, 1, func() {})
}

func (l *connLimiter) size() int64 { return l.pending.Used() + l.authenticated.Used() }
