package driver

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// linkConn is one connection of a [link]. It pings the peer, and aborts the connection if the response is late. After
// an outage, TCP would wait for its doubled retransmission timeout and then deliver messages that nobody needs any
// more, so a new connection is faster.
type linkConn struct {
	*clientConn
	pingTimeout time.Duration // the time limit for a response, and the usual interval between pings
	lastPing    time.Time     // used only by the writing goroutine
	pingPending atomic.Bool
	accepted    atomic.Bool   // set once the peer has responded to a ping
	closed      chan struct{} // closed when [linkConn.readLoop] has returned
	readErr     error         // why it returned
}

// write writes a frame, which may be nil. It adds a ping if one is due or forcePing is set, unless the previous ping is
// still pending. Only one goroutine may call it.
func (c *linkConn) write(frame []byte, forcePing bool) error {
	now := time.Now()
	if (forcePing || now.Sub(c.lastPing) > c.pingTimeout) && c.pingPending.CompareAndSwap(false, true) {
		c.lastPing = now
		frame = append(frame, encodeFrame(kindPing, nil)...)
		// The write deadline covers all writes until the next ping, which a blocked write would otherwise prevent.
		err := errors.Join(c.SetReadDeadline(now.Add(c.pingTimeout)), c.SetWriteDeadline(now.Add(2*c.pingTimeout)))
		if err != nil {
			return err
		}
	}
	_, err := c.Write(frame)
	return err
}

// readLoop reads the responses to pings until one is late or the connection ends. It then aborts the connection, which
// discards any data that the kernel has not delivered.
func (c *linkConn) readLoop() {
	defer close(c.closed)
	response := make([]byte, 1)
	for c.readErr == nil {
		if _, c.readErr = c.Read(response); c.readErr == nil {
			c.accepted.Store(true)
			c.readErr = c.SetReadDeadline(time.Time{})
			c.pingPending.Store(false)
		}
	}
	if tcp, ok := c.NetConn().(interface{ SetLinger(seconds int) error }); ok {
		_ = tcp.SetLinger(0)
	}
	_ = c.NetConn().Close()
}

// closeAfter waits until ctx is done, and closes the connection unless the peer does so within the grace period.
// Closing it immediately could cause a reset, which may discard the last frames.
func (c *linkConn) closeAfter(ctx context.Context, grace time.Duration) {
	<-ctx.Done()
	select {
	case <-c.closed:
	case <-time.After(grace):
		_ = c.NetConn().Close()
	}
}
