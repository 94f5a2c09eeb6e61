package fairshare

import (
	"errors"
	"net"
	"net/http"
)

// Listener limits the connections of a listener by a [Pool], one unit each. It closes connections that give way and new
// connections for which there is no room. Pass [Listener.ConnState] to the HTTP server, so that a connection without a
// request counts as idle.
type Listener struct {
	net.Listener
	Pool *Pool
	// Proxies have many clients, so each of their connections counts as a client of its own.
	Proxies Proxies
	// WriteBuffer limits the memory that the system holds for a client that does not read, in bytes for each TCP
	// connection. 0 means the system's default, up to 4 MB on Linux.
	WriteBuffer int
}

// Accept implements [net.Listener]. It reports system errors, such as too many open files, as temporary, so that an
// HTTP server tries again instead of ending.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		raw, err := l.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		if err != nil {
			return nil, temporaryError{err}
		}
		// Closing a TCP or Unix connection does not block.
		slot := l.Pool.Take(l.Proxies.holder(raw.RemoteAddr()), 1, func() { _ = raw.Close() })
		if slot == nil {
			_ = raw.Close()
			continue
		}
		slot.SetIdle(true)
		if tcp, ok := raw.(*net.TCPConn); ok && l.WriteBuffer > 0 {
			_ = tcp.SetWriteBuffer(l.WriteBuffer) // fails only on a closed connection
		}
		return &conn{raw, slot}, nil
	}
}

// ConnState is a callback for [http.Server.ConnState].
func (l *Listener) ConnState(c net.Conn, state http.ConnState) {
	if secure, ok := c.(interface{ NetConn() net.Conn }); ok {
		c = secure.NetConn()
	}
	if c, ok := c.(*conn); ok {
		c.slot.SetIdle(state != http.StateActive)
	}
}

// conn releases its slot when it is closed, also when it is closed twice.
type conn struct {
	net.Conn
	slot *Slot
}

func (c *conn) Close() error {
	defer c.slot.Release()
	return c.Conn.Close()
}

// CloseWrite allows the HTTP server to close its side first, so that a client that is still sending can read the
// answer.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// temporaryError makes net/http call Accept again after any error.
type temporaryError struct{ error }

func (e temporaryError) Unwrap() error { return e.error }
func (temporaryError) Timeout() bool   { return false }
func (temporaryError) Temporary() bool { return true }
