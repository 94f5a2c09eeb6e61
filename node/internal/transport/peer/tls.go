package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"time"
)

// errWrongKey is returned when the other side authenticates with a key that does not match the configuration.
var errWrongKey = errors.New("node key does not match the configuration")

// selfSignedCertificate returns a self-signed certificate for the node's key. The certificate never expires, because
// the other side looks only at its key.
func selfSignedCertificate(key ed25519.PrivateKey) (tls.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		NotBefore:    time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:     time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, publicKey(key), key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("create self-signed certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// baseTLS returns the TLS settings shared by client and server. It requires TLS 1.3 and disables session resumption,
// so that both sides prove possession of their keys on every connection.
func baseTLS(cert tls.Certificate) *tls.Config {
	return &tls.Config{
		Certificates:                []tls.Certificate{cert},
		MinVersion:                  tls.VersionTLS13,
		MaxVersion:                  tls.VersionTLS13,
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true, // small records would not help, as only complete frames are useful
	}
}

// serverTLS returns a server configuration that accepts a client only if known returns true for its key and the client
// supports one of protos.
func serverTLS(cert tls.Certificate, protos []string, known func(ed25519.PublicKey) bool) *tls.Config {
	c := baseTLS(cert)
	c.NextProtos = protos
	c.ClientAuth = tls.RequireAnyClientCert
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		if cs.NegotiatedProtocol == "" {
			return refusedError("the client did not offer an ALPN protocol")
		}
		key, err := leafKey(cs)
		if err != nil {
			return err
		}
		if !known(key) {
			return fmt.Errorf("key %x: %w", []byte(key), errWrongKey)
		}
		return nil
	}
	return c
}

// clientTLS returns a client configuration that accepts a server only if it authenticates with the key want and
// supports proto. InsecureSkipVerify disables only the CA, host name and expiry checks, which the key check in
// VerifyConnection replaces.
func clientTLS(cert tls.Certificate, proto string, want ed25519.PublicKey) *tls.Config {
	c := baseTLS(cert)
	c.NextProtos = []string{proto}
	c.InsecureSkipVerify = true
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		if cs.NegotiatedProtocol != proto {
			return refusedError(fmt.Sprintf("the server does not support %s", proto))
		}
		key, err := leafKey(cs)
		if err != nil {
			return err
		}
		if !key.Equal(want) {
			return fmt.Errorf("key %x: %w", []byte(key), errWrongKey)
		}
		return nil
	}
	return c
}

// leafKey returns the Ed25519 public key with which the other side authenticated.
func leafKey(cs tls.ConnectionState) (ed25519.PublicKey, error) {
	if len(cs.PeerCertificates) == 0 {
		return nil, refusedError("the peer did not present a certificate")
	}
	key, ok := cs.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
	if !ok {
		return nil, refusedError(fmt.Sprintf("certificate has a key of type %T, expected Ed25519",
			cs.PeerCertificates[0].PublicKey))
	}
	return key, nil
}
