package objectstore

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"time"
)

const (
	// idleTimeout is how long a connection may go without traffic before we treat it as failed.
	idleTimeout = time.Minute
	// dialTimeout is the timeout for the TCP connect and, separately, for the TLS handshake.
	dialTimeout = 15 * time.Second
	// maxResponseBytes limits the size of every response other than object data. It leaves ample room for a page of a
	// listing, which contains 1000 names of at most 1 KiB each.
	maxResponseBytes = 8 << 20
)

var errResponseTooLong = errors.New("response from the object store is too large")

func newTransport(ca *x509.CertPool, idle time.Duration) http.RoundTripper {
	dialer := &net.Dialer{Timeout: dialTimeout}
	return &boundedTransport{next: &http.Transport{
		Proxy: http.ProxyFromEnvironment,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return &idleConn{conn, idle}, nil
		},
		TLSClientConfig:        &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: ca},
		TLSHandshakeTimeout:    dialTimeout,
		MaxResponseHeaderBytes: 64 << 10,
		MaxIdleConnsPerHost:    32, // a restore reads this many stored states concurrently
		DisableCompression:     true,
	}}
}

// idleConn is a connection that fails once it has been idle for too long. Reads and writes both extend both deadlines,
// because HTTP/1.1 sends data in only one direction at a time.
type idleConn struct {
	net.Conn
	idle time.Duration
}

func (c *idleConn) Read(b []byte) (int, error) {
	if err := c.SetDeadline(time.Now().Add(c.idle)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

func (c *idleConn) Write(b []byte) (int, error) {
	if err := c.SetDeadline(time.Now().Add(c.idle)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

// boundedTransport limits the size of all response bodies except object data, which is streamed.
type boundedTransport struct {
	next http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t *boundedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if object := req.Method == http.MethodGet && req.URL.RawQuery == ""; !object {
		resp.Body = &boundedBody{resp.Body, maxResponseBytes}
	}
	return resp, nil
}

type boundedBody struct {
	io.ReadCloser
	left int
}

func (b *boundedBody) Read(p []byte) (int, error) {
	if b.left <= 0 {
		return 0, errResponseTooLong
	}
	n, err := b.ReadCloser.Read(p[:min(len(p), b.left)])
	b.left -= n
	return n, err
}
