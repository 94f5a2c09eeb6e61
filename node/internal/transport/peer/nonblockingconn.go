package peer

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// nonblockingConn is the connection below TLS. While nonblocking is set, Write passes to the socket what the socket
// accepts immediately, and keeps the rest. The next flush or blocking Write sends the rest first.
type nonblockingConn struct {
	net.Conn
	raw         syscall.RawConn // nil if the system does not support it; then Write keeps everything
	nonblocking atomic.Bool

	mu     sync.Mutex
	unsent []byte
}

func newNonblockingConn(conn net.Conn) *nonblockingConn {
	o := &nonblockingConn{Conn: conn}
	if c, ok := conn.(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			o.raw = raw
		}
	}
	return o
}

// Write writes p. While nonblocking is set it does not wait, and a nil error only means that p will be written later.
func (c *nonblockingConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.nonblocking.Load() {
		if err := c.flushLocked(); err != nil {
			return 0, err
		}
		return c.Conn.Write(p)
	}
	n := 0
	if len(c.unsent) == 0 && c.raw != nil {
		var err error
		if n, err = writeNonblocking(c.raw, p); err != nil {
			return n, err
		}
	}
	c.unsent = append(c.unsent, p[n:]...)
	return len(p), nil
}

// flush writes the remaining data and waits as long as necessary.
func (c *nonblockingConn) flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.flushLocked()
}

func (c *nonblockingConn) flushLocked() error {
	if len(c.unsent) == 0 {
		return nil
	}
	_, err := c.Conn.Write(c.unsent)
	c.unsent = nil
	return err
}

// hasUnsent reports whether data waits for a flush.
func (c *nonblockingConn) hasUnsent() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.unsent) > 0
}
