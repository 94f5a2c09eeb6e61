//go:build unix

package peer

import (
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
)

// writeNonblocking writes as much of p as the socket accepts without blocking.
func writeNonblocking(raw syscall.RawConn, p []byte) (n int, err error) {
	ended := raw.Write(func(fd uintptr) bool {
		for {
			n, err = writeSocket(int(fd), p)
			if !errors.Is(err, syscall.EINTR) {
				return true // even on EAGAIN, because the caller must not block
			}
		}
	})
	n = max(n, 0)
	switch {
	case ended != nil:
		return 0, fmt.Errorf("write: %w", ended)
	case err != nil && !errors.Is(err, syscall.EAGAIN):
		return n, fmt.Errorf("write: %w", err)
	}
	return n, nil
}

// Read is equivalent to the Read method of the wrapped connection, but uses readSocket.
func (c *nonblockingConn) Read(p []byte) (n int, err error) {
	if c.raw == nil || len(p) == 0 {
		return c.Conn.Read(p)
	}
	ended := c.raw.Read(func(fd uintptr) bool {
		for {
			n, err = readSocket(int(fd), p)
			if !errors.Is(err, syscall.EINTR) {
				return !errors.Is(err, syscall.EAGAIN)
			}
		}
	})
	switch {
	case ended != nil:
		return 0, ended // not wrapped, because TLS recognizes a timeout by its type
	case err != nil:
		return 0, &net.OpError{Op: "read", Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}
