package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"net"
	"slices"
)

// ConnServer serves the connections of a [SharedProtocol].
type ConnServer interface {
	// ServeConn owns the connection until it returns. The connection still has the deadline of the handshake. ctx ends
	// when the link closes.
	ServeConn(ctx context.Context, conn net.Conn)
}

// SharedProtocol is a protocol on the peer port in which both sides prove the same key. It is safe for concurrent use.
type SharedProtocol struct {
	name   string
	key    ed25519.PublicKey
	cert   tls.Certificate
	server ConnServer
}

// NewSharedProtocol returns the protocol with an ALPN name and a key.
func NewSharedProtocol(name string, key ed25519.PrivateKey) (*SharedProtocol, error) {
	cert, err := selfCertificate(key)
	if err != nil {
		return nil, err
	}
	return &SharedProtocol{name: name, key: publicKey(key), cert: cert}, nil
}

// ServedBy returns the protocol with a server, for Config.Shared.
func (p *SharedProtocol) ServedBy(s ConnServer) *SharedProtocol {
	served := *p
	served.server = s
	return &served
}

// Client returns the client side of a new connection. Its first write does the handshake.
func (p *SharedProtocol) Client(raw net.Conn) net.Conn {
	return tls.Client(raw, clientTLS(p.cert, p.name, p.key))
}

// serverTLS returns the config for a client of this protocol, and nil for other clients.
func (p *SharedProtocol) serverTLS(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if !slices.Contains(hello.SupportedProtos, p.name) {
		return nil, nil
	}
	return serverTLS(p.cert, []string{p.name}, func(key ed25519.PublicKey) bool { return key.Equal(p.key) }), nil
}
