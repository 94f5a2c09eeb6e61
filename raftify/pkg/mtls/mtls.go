// Package mtls configures mutual TLS 1.3 between nodes that know each other's Ed25519 keys, and limits the connections
// that have not authenticated yet.
//
// There is no certificate authority. Each side presents a self-signed certificate, crypto/tls checks that it holds the
// private key, and the caller decides whether to accept that key. Session resumption is disabled, so both sides prove
// possession of their keys on every connection.
//
// In TLS 1.3, a client completes its handshake before the server has checked the client's certificate. Only a response
// from the server shows that the client has been accepted.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package mtls

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"time"
)

// Credential is the content of a certificate. The handshake proves only that the other side holds Key, so the caller
// must check that Key belongs to Name.
type Credential struct {
	Name string
	Key  ed25519.PublicKey
}

// NewCertificate returns a self-signed certificate for key, with name as its common name. It never expires. Creating
// a certificate costs about as much as a handshake, so create one per key and keep it.
func NewCertificate(name string, key ed25519.PrivateKey) (tls.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:     time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("create self-signed certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// Config returns the settings for either side of a connection. The handshake succeeds only if the two sides agree on
// one of the ALPN names in protos, and verify returns nil for the other side's credential. verify runs before the other
// side has proved that it holds the key, so it must not act on the credential.
func Config(cert tls.Certificate, protos []string, verify func(Credential) error) *tls.Config {
	return &tls.Config{
		Certificates:                []tls.Certificate{cert},
		NextProtos:                  protos,
		MinVersion:                  tls.VersionTLS13,
		MaxVersion:                  tls.VersionTLS13,
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true, // small records would not help, as only complete frames are useful
		// These two settings disable only the checks of authority, host name and expiry, which verify replaces.
		InsecureSkipVerify: true,
		ClientAuth:         tls.RequireAnyClientCert,
		VerifyConnection: func(state tls.ConnectionState) error {
			if state.NegotiatedProtocol == "" {
				return errors.New("the peer did not negotiate an ALPN protocol")
			}
			peer, err := PeerCredential(state)
			if err != nil {
				return err
			}
			return verify(peer)
		},
	}
}

// PeerCredential returns the credential that the other side presented. It returns an error if there is no certificate,
// or if its key is not an Ed25519 key.
func PeerCredential(state tls.ConnectionState) (Credential, error) {
	if len(state.PeerCertificates) == 0 {
		return Credential{}, errors.New("the peer did not present a certificate")
	}
	leaf := state.PeerCertificates[0]
	key, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok {
		return Credential{}, fmt.Errorf("certificate has a key of type %T, expected Ed25519", leaf.PublicKey)
	}
	return Credential{Name: leaf.Subject.CommonName, Key: key}, nil
}
