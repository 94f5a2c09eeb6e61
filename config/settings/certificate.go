package settings

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"
)

// Validity is the period in which clients accept a certificate.
type Validity struct{ NotBefore, NotAfter time.Time }

// ValidityOf returns the period in which every certificate in chain is valid. It skips certificates that cannot be
// parsed.
func ValidityOf(chain *tls.Certificate) (v Validity) {
	for _, der := range chain.Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			continue
		}
		if cert.NotBefore.After(v.NotBefore) {
			v.NotBefore = cert.NotBefore
		}
		if v.NotAfter.IsZero() || cert.NotAfter.Before(v.NotAfter) {
			v.NotAfter = cert.NotAfter
		}
	}
	return v
}

// Check returns an error if the certificate has expired.
func (v Validity) Check(now time.Time) error {
	if now.After(v.NotAfter) {
		return fmt.Errorf("api.tls_cert: the certificate, or an issuer in its file, expired at %s",
			v.NotAfter.UTC().Format(time.DateTime+" MST"))
	}
	return nil
}

// ExpiresSoon reports whether less than a sixth of the validity period remains. Tools usually renew a certificate when
// a third remains, so reaching this point means that renewal has failed, whether the certificate lasts for days or for
// years.
func (v Validity) ExpiresSoon(now time.Time) bool {
	return v.NotAfter.Sub(now) < v.NotAfter.Sub(v.NotBefore)/6
}
