package peer

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// TestRemovedPeerDeliversNothingMore verifies that frames that were read before a peer was removed are not delivered to
// the handler afterwards.
func TestRemovedPeerDeliversNothingMore(t *testing.T) {
	for name, x := range map[string]struct {
		frame frame
		serve func(*Link, *remotePeer, *frameConn) error
	}{
		"message": {messageFrame(1, nil), (*Link).serveMessages},
		"request": {requestFrame(1, 1, nil), (*Link).serveRequests},
	} {
		t.Run(name, func(t *testing.T) {
			n := cluster(t, 2, nil)[0]
			n.onRequest = func(context.Context, string, byte, []byte) ([]byte, error) {
				t.Error("the request was handled")
				return nil, nil
			}
			r := n.byID["node2"]
			if err := n.SetPeers([]Peer{n.asPeer()}); err != nil {
				t.Fatal(err)
			}
			// The connection stays open, to simulate the moment between removing the peer and closing its connections.
			_ = x.serve(n.Link, r, connWith(t, n, x.frame))
			n.heardNothing(t)
		})
	}
}

// connWith returns a connection from which a node reads one frame and then EOF.
func connWith(tb testing.TB, n *node, f frame) *frameConn {
	tb.Helper()
	var sent bytes.Buffer
	buffered := bufio.NewWriter(&sent)
	if err := errors.Join(f.writeTo(buffered), buffered.Flush()); err != nil {
		tb.Fatal(err)
	}
	raw, other := net.Pipe()
	_ = other.Close()
	w := newFrameConn(&n.cfg, &n.count, raw, tls.Server(newIdleConn(raw), n.server))
	w.in = newFrameReader(&sent, n.cfg.MaxFrameBytes)
	return w
}

// TestRemovalClosesDialledConnections verifies that removing a peer also closes the connections that this node dialled.
// The peer may be an attacker who keeps its end open.
func TestRemovalClosesDialledConnections(t *testing.T) {
	nodes := cluster(t, 2, func(_ int, cfg *Config) {
		cfg.ALPN = map[string]func(net.Conn, string){"echo/1": func(conn net.Conn, _ string) {
			_, _ = io.Copy(conn, conn)
		}}
	})
	startAll(t, nodes)
	n := nodes[0]
	conn, err := n.Dial(ctxFor(t), "node2", "echo/1")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close() //nolint:errcheck // the link has closed it
	deadline, _ := ctxFor(t).Deadline()
	if err := errors.Join(conn.SetDeadline(deadline), n.SetPeers([]Peer{n.asPeer()})); err != nil {
		t.Fatal(err)
	}
	expectEnd(t, conn)
}

// holder serves a shared protocol with one secret, and keeps each connection until it is closed.
type holder struct{ served chan struct{} }

func (holder) Keys() []ed25519.PrivateKey { return []ed25519.PrivateKey{keyOf(9)} }

func (holder) IsRevoked(block.Key) bool { return false }

func (h holder) ServeConn(_ context.Context, conn net.Conn, _ block.Key) {
	h.served <- struct{}{}
	_, _ = io.Copy(io.Discard, conn)
}

// TestSharedProtocolCannotBlockPeers verifies that clients of a shared protocol cannot use up the connection slots that
// peers need. The link has no way of knowing whether the shared secret has been stolen.
func TestSharedProtocolCannotBlockPeers(t *testing.T) {
	const slots = 4 // connection slots for peers
	h := holder{make(chan struct{}, slots)}
	protocol := NewSharedProtocol("test/1", nil, h)
	nodes := cluster(t, 2, func(_ int, cfg *Config) {
		cfg.MaxHandshakes = 8
		cfg.MaxConns = 8 + slots
		cfg.HandshakeTimeout = time.Hour
		cfg.Shared = protocol.WithServer(h)
	})
	n := nodes[0]
	n.Start()
	for range slots {
		if err := protocol.Client(dialRaw(t, n)).HandshakeContext(ctxFor(t)); err != nil {
			t.Fatal(err)
		}
		recv(t, h.served)
	}
	nodes[1].Start()
	recv(t, nodes[1].up)
}

// The dialer recognizes a refused key by the TLS alert, so the handshake itself must fail.
func TestRemovedKeyFailsTheHandshake(t *testing.T) {
	nodes := cluster(t, 2, func(_ int, cfg *Config) { cfg.HandshakeTimeout = testTimeout })
	n := nodes[0]
	n.Start()
	greeted(t, n, roleStream)
	if err := n.SetPeers(nil); err != nil {
		t.Fatal(err)
	}
	conn, err := tlsClient(t, n, func(c *tls.Config) { c.Certificates = []tls.Certificate{nodes[1].cert} })
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	if err == nil || !strings.Contains(err.Error(), "bad certificate") {
		t.Errorf("got %v, want a TLS alert", err)
	}
}

func TestRemovalDuringTheHandshake(t *testing.T) {
	nodes := cluster(t, 2, func(_ int, cfg *Config) { cfg.HandshakeTimeout = testTimeout })
	n := nodes[0]
	verify := n.server.VerifyConnection
	n.server.VerifyConnection = func(cs tls.ConnectionState) error { return errors.Join(verify(cs), n.SetPeers(nil)) }
	n.Start()
	conn, err := tlsClient(t, n, func(c *tls.Config) { c.Certificates = []tls.Certificate{nodes[1].cert} })
	if err != nil {
		t.Fatal(err)
	}
	expectEnd(t, conn)
	if n.logs.count(errWrongKey.Error()) == 0 {
		t.Error("the key was not refused")
	}
}

func TestRemovalClosesAcceptedConnections(t *testing.T) {
	nodes := cluster(t, 2, func(_ int, cfg *Config) {
		cfg.HandshakeTimeout, cfg.IdleTimeout = time.Hour, time.Hour
		cfg.ALPN = map[string]func(net.Conn, string){"echo/1": func(conn net.Conn, _ string) { _, _ = io.Copy(conn, conn) }}
	})
	n := nodes[0]
	n.Start()
	echo, err := tlsClient(t, n, func(c *tls.Config) {
		c.Certificates, c.NextProtos = []tls.Certificate{nodes[1].cert}, []string{"echo/1"}
	})
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "the connection was accepted", func() bool { return n.Stats().Accepts == 1 })
	stream := greeted(t, n, roleStream)
	if err := n.SetPeers(nil); err != nil {
		t.Fatal(err)
	}
	expectEnd(t, echo)
	expectEnd(t, stream)
}
