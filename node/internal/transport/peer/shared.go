package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// maxSecrets bounds the secrets that a side of a [SharedProtocol] tries.
const maxSecrets = 256

// ConnServer serves the connections of a [SharedProtocol].
type ConnServer interface {
	// ServeConn owns the connection until it returns. The connection still has the deadline of the handshake. ctx ends
	// when the link closes. secret is the public key of the secret that both sides have proved, or zero.
	ServeConn(ctx context.Context, conn net.Conn, secret block.Key)
}

// Secrets has the secrets of a [SharedProtocol]: *keyring.Ring.
type Secrets interface {
	// Keys returns all secrets, the revoked ones last.
	Keys() []ed25519.PrivateKey
	Revoked(key block.Key) bool
}

// SharedProtocol is a protocol on the peer port in which both sides prove the same secret. Each secret has an ALPN name
// and a TLS key, both derived from it. The client offers all its names, and the server chooses. Two sides
// without a common secret use one that everybody knows, which proves nothing. A SharedProtocol is safe for concurrent
// use.
type SharedProtocol struct {
	name    string
	salt    []byte
	secrets Secrets
	open    ed25519.PrivateKey // the secret that everybody knows
	server  ConnServer
}

// NewSharedProtocol returns a protocol. Both sides need the same name and the same salt.
func NewSharedProtocol(name string, salt []byte, secrets Secrets) *SharedProtocol {
	open := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	return &SharedProtocol{name: name, salt: salt, secrets: secrets, open: open}
}

// ServedBy returns the protocol with a server, for Config.Shared.
func (p *SharedProtocol) ServedBy(s ConnServer) *SharedProtocol {
	served := *p
	served.server = s
	return &served
}

// alpn returns the name of the protocol with a secret.
func (p *SharedProtocol) alpn(secret ed25519.PrivateKey) string {
	return fmt.Sprintf("%s/%.16s", p.name, block.KeyOf(secret).String())
}

// choose returns the secret of one of some ALPN names, nil if there is none. It takes the first name that is not
// revoked here. A client lists its revoked secrets last, so the result is valid for both sides if any is, also if one
// side has not learned of a revocation yet.
func (p *SharedProtocol) choose(names ...string) (chosen ed25519.PrivateKey) {
	byName := map[string]ed25519.PrivateKey{p.alpn(p.open): p.open}
	for _, secret := range p.secrets.Keys() {
		byName[p.alpn(secret)] = secret
	}
	for _, name := range names {
		secret := byName[name]
		if secret != nil && !secret.Equal(p.open) && !p.secrets.Revoked(block.KeyOf(secret)) {
			return secret
		}
		if chosen == nil {
			chosen = secret
		}
	}
	return chosen
}

func (p *SharedProtocol) tlsKey(secret ed25519.PrivateKey) ed25519.PrivateKey {
	seed := sha256.Sum256(slices.Concat([]byte(p.name), secret.Seed(), p.salt))
	return ed25519.NewKeyFromSeed(seed[:])
}

// Client returns the client side of a new connection. Its first write does the handshake.
func (p *SharedProtocol) Client(raw net.Conn) *tls.Conn {
	c := clientTLS(tls.Certificate{}, "", nil)
	c.NextProtos = nil
	secrets := p.secrets.Keys()
	for _, secret := range secrets[:min(len(secrets), maxSecrets)] {
		c.NextProtos = append(c.NextProtos, p.alpn(secret))
	}
	c.NextProtos = append(c.NextProtos, p.alpn(p.open))
	var key ed25519.PrivateKey // TLS 1.3 verifies the server before it asks for the client's certificate
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		secret := p.choose(cs.NegotiatedProtocol)
		if secret == nil {
			return refusal("the server does not support " + p.name)
		}
		key = p.tlsKey(secret)
		return clientTLS(tls.Certificate{}, cs.NegotiatedProtocol, publicKey(key)).VerifyConnection(cs)
	}
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		cert, err := selfCertificate(key)
		return &cert, err
	}
	return tls.Client(raw, c)
}

// Secret returns the public key of the secret that both sides of a connection have proved, zero if they have none in
// common. ok is false before the handshake, and for a connection of another protocol.
func (p *SharedProtocol) Secret(conn *tls.Conn) (_ block.Key, ok bool) {
	secret := p.choose(conn.ConnectionState().NegotiatedProtocol)
	if secret == nil || secret.Equal(p.open) {
		return block.Key{}, secret != nil
	}
	return block.KeyOf(secret), true
}

// serverTLS returns the config for a client of this protocol, and nil for other clients.
func (p *SharedProtocol) serverTLS(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	secret := p.choose(hello.SupportedProtos...)
	if secret == nil {
		return nil, nil
	}
	own := p.tlsKey(secret)
	cert, err := selfCertificate(own)
	same := func(key ed25519.PublicKey) bool { return key.Equal(publicKey(own)) }
	return serverTLS(cert, []string{p.alpn(secret)}, same), err
}
