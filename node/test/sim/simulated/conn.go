package simulated

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// conn is one end of a simulated TCP connection. The network's mutex protects all fields.
type conn struct {
	n             *Network
	h             *Host
	local, remote netip.AddrPort
	in, out       *stream
	peer          *conn
	closed        bool
	abortOnClose  bool
	read, write   deadline
}

// windowBytes is the maximum amount of unread data in a stream. Writes block beyond that.
const windowBytes = 1 << 20

// newConns returns both ends of a connection. It is called with the network's mutex held.
func newConns(a *Host, aAddr netip.AddrPort, b *Host, bAddr netip.AddrPort) (x, y *conn) {
	n := a.n
	ab := &stream{n: n, way: direction{a.name, b.name}, changed: sync.NewCond(&n.mu)}
	ba := &stream{n: n, way: direction{b.name, a.name}, changed: sync.NewCond(&n.mu)}
	x = &conn{
		n: n, h: a, local: aAddr, remote: bAddr, in: ba, out: ab, read: deadline{changed: ba.changed},
		write: deadline{changed: ab.changed},
	}
	y = &conn{
		n: n, h: b, local: bAddr, remote: aAddr, in: ab, out: ba, read: deadline{changed: ab.changed},
		write: deadline{changed: ba.changed},
	}
	ab.reader, ba.reader = y, x
	x.peer, y.peer = y, x
	return x, y
}

// reset makes further reads and writes at this end of the connection fail with ECONNRESET.
func (c *conn) reset() {
	if c.in.readErr == nil {
		c.in.readErr = syscall.ECONNRESET
	}
	if c.out.writeErr == nil {
		c.out.writeErr = syscall.ECONNRESET
	}
	c.in.changed.Broadcast()
	c.out.changed.Broadcast()
}

// sendReset resets the other end of the connection. It returns false if the packet is lost. TCP does not retransmit a
// reset, so the other end then learns nothing until it sends data.
func (c *conn) sendReset() bool {
	route := c.n.route(c.out.way)
	if c.n.drops(route) {
		return false
	}
	c.peer.resetAfter(c.n.delay(route))
	return true
}

func (c *conn) resetAfter(d time.Duration) {
	time.AfterFunc(d, func() {
		c.n.mu.Lock()
		defer c.n.mu.Unlock()
		c.reset()
	})
}

type deadline struct {
	at      time.Time
	timer   *time.Timer
	changed *sync.Cond
}

func (d *deadline) set(t time.Time) {
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
	d.at = t
	if t.IsZero() {
		return
	}
	if wait := time.Until(t); wait > 0 {
		d.timer = time.AfterFunc(wait, d.changed.Broadcast)
	}
	d.changed.Broadcast()
}

func (d *deadline) exceeded() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (c *conn) fail(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func (c *conn) Read(p []byte) (int, error) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	for s := c.in; ; s.changed.Wait() {
		switch {
		case c.closed:
			return 0, c.fail("read", net.ErrClosed)
		case c.read.exceeded():
			return 0, c.fail("read", os.ErrDeadlineExceeded)
		case c.h.frozen:
		case s.readErr != nil:
			return 0, c.fail("read", s.readErr)
		case len(s.buf) > 0:
			k := copy(p, s.buf)
			if s.buf = s.buf[k:]; len(s.buf) == 0 {
				s.buf = nil
			}
			s.pending -= k
			s.changed.Broadcast()
			return k, nil
		case s.ended:
			return 0, io.EOF
		case len(p) == 0:
			return 0, nil
		}
	}
}

func (c *conn) Write(p []byte) (int, error) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	done := 0
	for len(p) > done {
		switch {
		case c.closed:
			return done, c.fail("write", net.ErrClosed)
		case c.write.exceeded():
			return done, c.fail("write", os.ErrDeadlineExceeded)
		case c.out.writeErr != nil:
			return done, c.fail("write", c.out.writeErr)
		}
		k := min(len(p)-done, windowBytes-c.out.pending)
		if k <= 0 {
			c.out.changed.Wait()
			continue
		}
		c.out.send(slices.Clone(p[done:done+k]), false)
		done += k
	}
	return done, nil
}

// SetLinger is like [net.TCPConn.SetLinger]: after SetLinger(0), Close discards the data that is not on the wire, and
// resets the connection.
func (c *conn) SetLinger(seconds int) error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.abortOnClose = seconds == 0
	return nil
}

func (c *conn) Close() error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	if c.closed {
		return c.fail("close", net.ErrClosed)
	}
	c.closed = true
	c.read.set(time.Time{})
	c.write.set(time.Time{})
	switch {
	case c.out.writeErr != nil: // already reset
	case c.abortOnClose:
		c.out.abandon()
		c.sendReset()
	default:
		c.out.send(nil, true)
	}
	c.in.changed.Broadcast()
	c.out.changed.Broadcast()
	if i := slices.Index(c.h.conns, c); i >= 0 {
		c.h.conns = slices.Delete(c.h.conns, i, i+1)
	}
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error { return c.setDeadline(&c.read, t) }

func (c *conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(&c.write, t) }

func (c *conn) setDeadline(d *deadline, t time.Time) error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	if c.closed {
		return c.fail("set", net.ErrClosed)
	}
	d.set(t)
	return nil
}
