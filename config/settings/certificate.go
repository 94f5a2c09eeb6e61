package settings

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"
)

// Validity is the period in which clients accept a certificate.
type Validity struct{ From, Until time.Time }

// ValidityOf returns the period in which every certificate in chain is valid. It skips certificates that cannot be
// parsed.
func ValidityOf(chain *tls.Certificate) (v Validity) {
	for _, der := range chain.Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			continue
		}
		if cert.NotBefore.After(v.From) {
			v.From = cert.NotBefore
		}
		if v.Until.IsZero() || cert.NotAfter.Before(v.Until) {
			v.Until = cert.NotAfter
		}
	}
	return v
}

// Check returns an error if the certificate has expired.
func (v Validity) Check(now time.Time) error {
	if now.After(v.Until) {
		return fmt.Errorf("api.tls_cert: the certificate, or an issuer in its file, expired at %s",
			v.Until.UTC().Format(time.DateTime+" MST"))
	}
	return nil
}

// EndsSoon reports whether less than a sixth of the validity period remains. Tools usually renew a certificate when a
// third remains, so reaching this point means that renewal has failed, whether the certificate lasts for days or for
// years.
func (v Validity) EndsSoon(now time.Time) bool { return v.Until.Sub(now) < v.Until.Sub(v.From)/6 }
