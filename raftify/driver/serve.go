package driver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/mtls"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// The ALPN names of the election's protocols. A client offers exactly one of them.
const (
	protoElection = "raftify/1"        // the frames of a [link]
	protoGossip   = "raftify-gossip/1" // one memberlist stream
	protoProbe    = "raftify-probe/1"  // an echo, for [Node.Probe]
	protoExit     = "raftify-exit/1"   // one exit notice; the only protocol without a client certificate
)

// HandshakesPerPeer is the number of connections that another node may open at once when it starts: those for election
// messages, a memberlist stream and a probe. A limit on unauthenticated connections must leave room for them.
const HandshakesPerPeer = connsPerPeer + 2

const (
	// minHandshakes is the limit on unauthenticated connections in a small cluster.
	minHandshakes = 64
	// maxIncomingPerPeer limits the authenticated connections from one node id. It leaves room for a clone of that
	// node, and for both of them to reach this node at two addresses.
	maxIncomingPerPeer = 4 * HandshakesPerPeer
	acceptRetry        = 50 * time.Millisecond
)

// IsElectionProtocol reports whether proto is the ALPN name of one of the election's protocols.
func IsElectionProtocol(proto string) bool {
	return proto == protoElection || proto == protoGossip || proto == protoProbe || proto == protoExit
}

// TLSConfig returns the server's settings for a protocol for which [IsElectionProtocol] is true. With
// [Options.SharePort], call it from the listener's [tls.Config.GetConfigForClient]. It returns nil if the node is not
// running.
func (n *Node) TLSConfig(proto string) *tls.Config {
	if g, ok := n.liveness().(*gossip); ok {
		return g.serverConfig(proto)
	}
	return nil
}

// ServeConn serves a connection that has completed its handshake with the settings from [Node.TLSConfig]. The caller
// must close the connection when ServeConn returns.
//
// If the client is a member, ServeConn calls authenticated, and applies its own limits and deadlines from then on. The
// sender of an exit notice is anonymous, so its connection must remain subject to the caller's handshake deadline and
// limit.
func (n *Node) ServeConn(conn *tls.Conn, authenticated func()) {
	if g, ok := n.liveness().(*gossip); ok {
		defer context.AfterFunc(g.ctx, func() { _ = conn.NetConn().Close() })()
		g.serve(conn, authenticated)
	}
}

func (g *gossip) serverConfig(proto string) *tls.Config {
	c := tlsConfig(g.identity.cert, proto, g.identity.verify)
	if proto == protoExit {
		c.ClientAuth, c.VerifyConnection = tls.NoClientCert, nil
	}
	return c
}

// acceptLoop serves the node's own port until the transport is closed.
func (g *gossip) acceptLoop(limiter *mtls.HandshakeLimiter, timeout time.Duration) {
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if offered := hello.SupportedProtos; len(offered) == 1 && IsElectionProtocol(offered[0]) {
			return g.serverConfig(offered[0]), nil
		}
		return nil, errors.New("the client offered an unknown protocol")
	}}
	for {
		raw, err := g.listener.Accept()
		if err != nil {
			if !wait.Sleep(g.ctx, acceptRetry) {
				return
			}
			if g.warnings.allow("accept") {
				g.log.Warn("failed to accept a connection", "error", err)
			}
			continue
		}
		release := limiter.Add(raw)
		g.wg.Go(func() {
			defer release()
			defer func() { _ = raw.Close() }()
			defer context.AfterFunc(g.ctx, func() { _ = raw.Close() })()
			conn := tls.Server(raw, config)
			err := errors.Join(conn.SetDeadline(time.Now().Add(timeout)), conn.HandshakeContext(g.ctx))
			if err != nil {
				g.recordRejected(err)
				return
			}
			g.serve(conn, release)
		})
	}
}

// serve passes a connection to the handler for its protocol. See [Node.ServeConn].
func (g *gossip) serve(conn *tls.Conn, authenticated func()) {
	state := conn.ConnectionState()
	if state.NegotiatedProtocol == protoExit {
		g.serveExitNotice(conn)
		return
	}
	peer, err := mtls.PeerCredential(state)
	if err == nil {
		err = g.identity.verify(peer) // the key may have been revoked during the handshake
	}
	if err != nil {
		g.recordRejected(err)
		return
	}
	authenticated()
	g.incoming.markActive(peer.Name, conn)
	defer g.incoming.remove(peer.Name, conn)
	switch state.NegotiatedProtocol {
	case protoElection:
		g.sender.peerConnected(core.NodeID(peer.Name))
		if err := g.serveLink(conn, peer); errors.Is(err, errMalformed) || errors.Is(err, errUnknownKey) {
			g.recordRejected(err)
		}
	case protoGossip:
		g.listTransport.serveStream(conn)
	case protoProbe:
		serveProbe(conn)
	}
}

// serveLink reads the frames from one connection of a peer's [link]. The first frame is a ping, which replaces the
// handshake deadline.
func (g *gossip) serveLink(conn *tls.Conn, peer mtls.Credential) error {
	origin, _ := netip.ParseAddrPort(conn.RemoteAddr().String()) // used only in alarms
	for {
		kind, payload, err := readFrame(conn)
		if err != nil {
			return err
		}
		if err := g.identity.verify(peer); err != nil {
			return err
		}
		switch kind {
		case kindMessage:
			g.handleMessage(core.NodeID(peer.Name), origin.Addr(), payload)
		case kindGossip:
			g.listTransport.handlePacket(conn.RemoteAddr(), payload)
		case kindPing:
			g.incoming.markActive(peer.Name, conn)
			if err := conn.SetDeadline(time.Now().Add(2 * linkIdleTimeout)); err != nil {
				return err
			}
			if _, err := conn.Write([]byte{byte(kindPing)}); err != nil {
				return err
			}
		}
	}
}

// handleMessage decodes an election message from an authenticated peer and delivers it.
func (g *gossip) handleMessage(from core.NodeID, origin netip.Addr, b []byte) {
	if g.ctx.Err() != nil {
		return
	}
	m, err := DecodeMessage(b)
	if err == nil && m.From != from {
		err = fmt.Errorf("%w: message claims to be from %q but was sent by %q", errMalformed, m.From, from)
	}
	if err != nil {
		g.count.malformed.Add(1)
		g.log.Debug("message dropped", "error", err)
		return
	}
	g.origins.record(m.Header, origin)
	g.deliver(m)
}

// recordRejected counts a rejected connection, and logs a warning if it came from an unknown node.
func (g *gossip) recordRejected(err error) {
	g.count.malformed.Add(1)
	if errors.Is(err, errUnknownKey) && g.warnings.allow("unknown node") {
		g.log.Warn("rejected an unknown node, which has been removed or has not been added yet", "error", err)
	}
}

// incomingConns limits the authenticated connections from each peer to [maxIncomingPerPeer]. Below that limit, a new
// connection never replaces an older connection, or a node and its clone would keep evicting each other (R3). The zero
// value is ready to use, and is safe for concurrent use.
type incomingConns struct {
	mu     sync.Mutex
	byPeer map[string][]*tls.Conn // the least recently active connection comes first
}

// markActive records that a connection is new or has just received a ping. If the peer has too many connections, it
// closes the least recently active connection. Refusing the new connection instead could lock out the peer, because
// the connections that the peer aborts during a partition remain open on this side until they time out.
func (in *incomingConns) markActive(peer string, conn *tls.Conn) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.byPeer == nil {
		in.byPeer = map[string][]*tls.Conn{}
	}
	conns := append(deleteConn(in.byPeer[peer], conn), conn)
	if len(conns) > maxIncomingPerPeer {
		_ = conns[0].NetConn().Close()
		conns = slices.Delete(conns, 0, 1)
	}
	in.byPeer[peer] = conns
}

func (in *incomingConns) remove(peer string, conn *tls.Conn) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.byPeer[peer] = deleteConn(in.byPeer[peer], conn); len(in.byPeer[peer]) == 0 {
		delete(in.byPeer, peer)
	}
}

func deleteConn(conns []*tls.Conn, conn *tls.Conn) []*tls.Conn {
	return slices.DeleteFunc(conns, func(c *tls.Conn) bool { return c == conn })
}
