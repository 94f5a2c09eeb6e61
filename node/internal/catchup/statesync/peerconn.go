package statesync

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// ALPN is the protocol name of the peer port under which [Server.ServeConn] is registered and which [LinkClient] uses.
const ALPN = "h2"

// LinkClient returns an HTTP client for a peer. dial makes its connections (peer.Link.Dial): each is a *tls.Conn that
// has negotiated [ALPN]. Call CloseIdleConnections when the client is no longer needed.
func LinkClient(dial func(ctx context.Context) (net.Conn, error)) *http.Client {
	t := &http.Transport{
		DialTLSContext:    func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
		ForceAttemptHTTP2: true, DisableCompression: true, IdleConnTimeout: time.Minute,
		// detects dead connections
		HTTP2: &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second},
	}
	return &http.Client{Transport: t}
}

// Members makes the [Peer] of each node that a peer link reaches, and keeps its connections. It is safe for concurrent
// use.
type Members struct {
	link *peer.Link

	mu      sync.Mutex
	clients map[string]*http.Client // by id
}

// NewMembers returns Members over a peer link. Close it before the link.
func NewMembers(link *peer.Link) *Members {
	return &Members{link: link, clients: map[string]*http.Client{}}
}

// Peers returns the peers with these ids.
func (m *Members) Peers(ids []string) []Peer {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]Peer, 0, len(ids))
	for _, id := range ids {
		if m.clients[id] == nil {
			m.clients[id] = LinkClient(func(ctx context.Context) (net.Conn, error) {
				return m.link.Dial(ctx, id, ALPN)
			})
		}
		out = append(out, Peer{Name: id, URL: "https://peer", Client: m.clients[id], Member: true})
	}
	return out
}

// Close closes the connections that no request uses.
func (m *Members) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.clients {
		c.CloseIdleConnections()
	}
}

// Sources returns the peers with these URLs, which are no members.
func Sources(urls []string) FixedPeers {
	out := make([]Peer, 0, len(urls))
	for _, url := range urls {
		out = append(out, Peer{Name: url, URL: url})
	}
	return out
}

// connListener passes accepted connections to an HTTP server. It implements [net.Listener].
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
		c.state(conn, http.StateClosed)
	}
}

// state is the [http.Server.ConnState] callback.
func (c *connListener) state(conn net.Conn, s http.ConnState) {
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
