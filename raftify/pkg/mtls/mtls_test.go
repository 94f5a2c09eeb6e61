package mtls

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"
)

func TestVerifyConnection(t *testing.T) {
	withKey := func(key any) []*x509.Certificate { return []*x509.Certificate{{PublicKey: key}} }
	valid := withKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	for name, c := range map[string]struct {
		protocol     string
		certificates []*x509.Certificate
		verdict      error
	}{
		"valid":          {"test", valid, nil},
		"rejected key":   {"test", valid, errors.New("unknown key")},
		"no protocol":    {"", valid, nil},
		"no certificate": {"test", nil, nil},
		"other key type": {"test", withKey(&ecdsa.PublicKey{}), nil},
	} {
		config := Config(tls.Certificate{}, []string{"test"}, func(Credential) error { return c.verdict })
		err := config.VerifyConnection(tls.ConnectionState{NegotiatedProtocol: c.protocol, PeerCertificates: c.certificates})
		if (err == nil) != (name == "valid") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
