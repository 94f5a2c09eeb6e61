package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/pkg/mtls"
)

// maxSecrets is the maximum number of secrets that a [SharedProtocol] client offers in a handshake.
const maxSecrets = 256

// ConnServer serves the connections of a [SharedProtocol].
type ConnServer interface {
	// ServeConn serves a connection and owns it until it returns. The handshake deadline is still set on the
	// connection. ctx is cancelled when the link is closed. secret is the public key of the secret that both sides
	// have proved they hold, or zero if they share none.
	ServeConn(ctx context.Context, conn net.Conn, secret block.Key)
}

// Secrets supplies the secrets for a [SharedProtocol]. It is implemented by *keyring.Ring.
type Secrets interface {
	// Keys returns all secrets, with revoked secrets last.
	Keys() []ed25519.PrivateKey
	IsRevoked(key block.Key) bool
}

// SharedProtocol is a protocol on the peer port in which both sides authenticate by proving that they hold the same
// secret. An ALPN name and a TLS key are derived from each secret. The client offers the names of all its secrets, and
// the server picks one. If the two sides have no secret in common, they fall back to a well-known secret, which
// provides no authentication. A SharedProtocol is safe for concurrent use.
type SharedProtocol struct {
	name    string
	salt    []byte
	secrets Secrets
	open    ed25519.PrivateKey // the well-known fallback secret
	server  ConnServer
	configs *sync.Map // caches the result of [SharedProtocol.tlsConfig] for each block.Key
}

// NewSharedProtocol returns a SharedProtocol. Both sides must use the same name and salt.
func NewSharedProtocol(name string, salt []byte, secrets Secrets) *SharedProtocol {
	open := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	return &SharedProtocol{name: name, salt: salt, secrets: secrets, open: open, configs: new(sync.Map)}
}

// WithServer returns a copy of the protocol whose incoming connections are served by s, for use as Config.Shared.
func (p *SharedProtocol) WithServer(s ConnServer) *SharedProtocol {
	served := *p
	served.server = s
	return &served
}

// alpn returns the ALPN name derived from a secret.
func (p *SharedProtocol) alpn(secret ed25519.PrivateKey) string {
	return fmt.Sprintf("%s/%.16s", p.name, block.KeyOf(secret).String())
}

// secretForALPN returns the secret that corresponds to one of the given ALPN names, or nil if no name is recognized. It
// prefers the first secret that this node has not revoked. A client lists its revoked secrets last, so if any secret
// is valid on both sides, the result is too, even if one side has not yet learned of a revocation.
func (p *SharedProtocol) secretForALPN(names ...string) (chosen ed25519.PrivateKey) {
	byName := map[string]ed25519.PrivateKey{p.alpn(p.open): p.open}
	for _, secret := range p.secrets.Keys() {
		byName[p.alpn(secret)] = secret
	}
	for _, name := range names {
		secret := byName[name]
		if secret != nil && !secret.Equal(p.open) && !p.secrets.IsRevoked(block.KeyOf(secret)) {
			return secret
		}
		if chosen == nil {
			chosen = secret
		}
	}
	return chosen
}

// tlsConfig returns the settings for either side of a connection that uses the given secret. The caller must not modify
// them.
func (p *SharedProtocol) tlsConfig(secret ed25519.PrivateKey) (*tls.Config, error) {
	if c, ok := p.configs.Load(block.KeyOf(secret)); ok {
		return c.(*tls.Config), nil
	}
	seed := sha256.Sum256(slices.Concat([]byte(p.name), secret.Seed(), p.salt))
	key := ed25519.NewKeyFromSeed(seed[:])
	cert, err := mtls.NewCertificate("", key)
	if err != nil {
		return nil, err
	}
	c := mtls.Config(cert, []string{p.alpn(secret)}, requireKey(publicKey(key)))
	p.configs.Store(block.KeyOf(secret), c)
	return c, nil
}

// Client wraps raw in the client side of the protocol. The TLS handshake runs on the first write.
func (p *SharedProtocol) Client(raw net.Conn) *tls.Conn {
	c := mtls.Config(tls.Certificate{}, nil, nil) // the certificate and the check depend on the server's choice
	secrets := p.secrets.Keys()
	for _, secret := range secrets[:min(len(secrets), maxSecrets)] {
		c.NextProtos = append(c.NextProtos, p.alpn(secret))
	}
	c.NextProtos = append(c.NextProtos, p.alpn(p.open))
	// chosen is set by VerifyConnection and used by GetClientCertificate. This order is guaranteed, because a TLS
	// 1.3 client verifies the server before it sends its own certificate.
	var chosen *tls.Config
	c.VerifyConnection = func(cs tls.ConnectionState) (err error) {
		secret := p.secretForALPN(cs.NegotiatedProtocol)
		if secret == nil {
			return refusedError("the server does not support " + p.name)
		}
		if chosen, err = p.tlsConfig(secret); err != nil {
			return err
		}
		return chosen.VerifyConnection(cs)
	}
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &chosen.Certificates[0], nil
	}
	return tls.Client(raw, c)
}

// IsOtherService reports whether err, from the handshake of a [SharedProtocol.Client], proves that the server is not a
// node with the same protocol and salt. A timeout or a broken connection proves nothing.
func IsOtherService(err error) bool {
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	_, otherProtocol := errors.AsType[refusedError](err)
	op, ok := errors.AsType[*net.OpError](err)
	alert := ok && op.Op == "remote error"
	return notTLS || otherProtocol || alert || errors.Is(err, errWrongKey)
}

// Secret returns the public key of the secret that both sides of the connection have proved they hold, or zero if they
// have no secret in common. ok is false before the handshake and for connections that use another protocol.
func (p *SharedProtocol) Secret(conn *tls.Conn) (_ block.Key, ok bool) {
	secret := p.secretForALPN(conn.ConnectionState().NegotiatedProtocol)
	if secret == nil || secret.Equal(p.open) {
		return block.Key{}, secret != nil
	}
	return block.KeyOf(secret), true
}

// serverTLS returns the TLS configuration for a client that offers this protocol, and nil for any other client.
func (p *SharedProtocol) serverTLS(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	secret := p.secretForALPN(hello.SupportedProtos...)
	if secret == nil {
		return nil, nil
	}
	return p.tlsConfig(secret)
}
