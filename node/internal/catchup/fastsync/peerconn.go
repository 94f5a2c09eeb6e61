package fastsync

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// ALPN is the TLS protocol name for fast sync on the peer port. [Server.ServeConn] is registered under this name, and
// clients negotiate it.
const ALPN = "h2"

// linkClient returns an HTTP client for a peer's peer port. dial, typically peer.Link.Dial, must return a *tls.Conn
// that has negotiated [ALPN]. Call CloseIdleConnections when the client is no longer needed.
func linkClient(dial func(ctx context.Context) (net.Conn, error)) *http.Client {
	t := &http.Transport{
		DialTLSContext:    func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
		ForceAttemptHTTP2: true, DisableCompression: true, IdleConnTimeout: time.Minute,
		// Send pings to detect dead connections.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second},
	}
	return &http.Client{Transport: t}
}

// Members creates a [Peer] for each node that is reachable over a peer link, and caches its HTTP client so that
// connections are reused. It is safe for concurrent use.
type Members struct {
	link *peer.Link

	mu      sync.Mutex
	clients map[string]*http.Client // keyed by node ID
}

// NewMembers returns a Members that dials through link. Close it before closing the link.
func NewMembers(link *peer.Link) *Members {
	return &Members{link: link, clients: map[string]*http.Client{}}
}

// Peers returns a Peer for each of the given node IDs.
func (m *Members) Peers(ids []string) []Peer {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]Peer, 0, len(ids))
	for _, id := range ids {
		if m.clients[id] == nil {
			m.clients[id] = linkClient(func(ctx context.Context) (net.Conn, error) {
				return m.link.Dial(ctx, id, ALPN)
			})
		}
		out = append(out, Peer{Name: id, URL: "https://peer", Client: m.clients[id], Member: true})
	}
	return out
}

// Close closes all idle connections.
func (m *Members) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.clients {
		c.CloseIdleConnections()
	}
}

// Sources returns a non-member Peer for each of the given URLs.
func Sources(urls []string) FixedPeers {
	out := make([]Peer, 0, len(urls))
	for _, url := range urls {
		out = append(out, Peer{Name: url, URL: url})
	}
	return out
}

// connListener is a [net.Listener] that hands connections accepted elsewhere to an HTTP server.
type connListener struct {
	incoming chan net.Conn
	closed   chan struct{}
	closing  sync.Once

	mu   sync.Mutex
	done map[net.Conn]chan struct{} // closed when the server has closed the connection
}

func newConnListener() *connListener {
	return &connListener{incoming: make(chan net.Conn), closed: make(chan struct{}), done: map[net.Conn]chan struct{}{}}
}

func (c *connListener) Accept() (net.Conn, error) {
	select {
	case conn := <-c.incoming:
		return conn, nil
	case <-c.closed:
		return nil, net.ErrClosed
	}
}

func (c *connListener) Close() error {
	c.closing.Do(func() { close(c.closed) })
	return nil
}

func (c *connListener) Addr() net.Addr { return &net.TCPAddr{} }

// serve passes conn to the server and returns when the server has closed it.
func (c *connListener) serve(conn net.Conn) {
	ended := make(chan struct{})
	c.mu.Lock()
	c.done[conn] = ended
	c.mu.Unlock()
	select {
	case c.incoming <- conn:
		<-ended
	case <-c.closed:
		c.onConnState(conn, http.StateClosed)
	}
}

// onConnState is the [http.Server.ConnState] callback.
func (c *connListener) onConnState(conn net.Conn, s http.ConnState) {
	if s != http.StateClosed && s != http.StateHijacked {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if ended, ok := c.done[conn]; ok {
		close(ended)
		delete(c.done, conn)
	}
}
