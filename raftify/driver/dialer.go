package driver

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/mtls"
)

// endpoint is a node at a particular address. One node can have several endpoints, for example after it has moved or
// while a clone of its machine is running.
type endpoint struct {
	id   core.NodeID
	addr netip.AddrPort
}

// dialer opens authenticated connections to other nodes. It is safe for concurrent use.
type dialer struct {
	network    Network
	identity   *identity
	timing     core.Timing
	handshakes *mtls.HandshakeLimiter // limits the node's own port; the dialer tells it where the members are
}

// clientConn is an outgoing connection, together with the credential that the peer presented.
type clientConn struct {
	*tls.Conn
	peer mtls.Credential
}

// handshakeTimeout returns the time limit for a TLS handshake. It leaves room for several retransmissions.
func handshakeTimeout(t core.Timing) time.Duration { return max(streamTimeout, 4*t.MinElection) }

// dial connects to an endpoint and performs the handshake. The connection has no deadline.
func (d *dialer) dial(ctx context.Context, to endpoint, proto string) (*clientConn, error) {
	raw, err := d.connect(ctx, to, streamTimeout)
	if err != nil {
		return nil, err
	}
	return d.handshake(ctx, raw, to, proto)
}

// connect opens a TCP connection.
func (d *dialer) connect(ctx context.Context, to endpoint, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return d.network.DialContext(ctx, "tcp", to.addr.String())
}

// handshake performs the client's side of the TLS handshake, and closes raw if it fails. If to.id is empty, it accepts
// any peer, because memberlist joins a cluster by address alone.
func (d *dialer) handshake(ctx context.Context, raw net.Conn, to endpoint, proto string) (*clientConn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout(d.timing))
	defer cancel()
	conn := &clientConn{}
	conn.Conn = tls.Client(raw, tlsConfig(d.identity.cert, proto, func(peer mtls.Credential) error {
		if to.id != "" && peer.Name != string(to.id) {
			return fmt.Errorf("this is the address of %.64q, not of %q", peer.Name, to.id)
		}
		conn.peer = peer
		return d.identity.verify(peer)
	}))
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("handshake with %s: %w", to.addr, err)
	}
	d.handshakes.AddMemberHost(raw.RemoteAddr())
	return conn, nil
}

// hasCurrentKey reports whether this node still accepts the key that the peer presented when a connection was opened.
func (d *dialer) hasCurrentKey(conn *clientConn) bool { return d.identity.verify(conn.peer) == nil }
