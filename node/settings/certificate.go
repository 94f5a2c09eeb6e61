package settings

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"
)

// Validity is the period in which clients accept a certificate.
type Validity struct{ From, Until time.Time }

// ValidityOf returns the period in which all certificates of a chain are valid. It skips those that cannot be parsed.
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

// Check returns an error if the period has ended.
func (v Validity) Check(now time.Time) error {
	if now.After(v.Until) {
		return fmt.Errorf("api.tls_cert: the certificate, or an issuer in its file, expired at %s",
			v.Until.UTC().Format(time.DateTime+" MST"))
	}
	return nil
}

// EndsSoon reports whether the last sixth of the period has begun. Tools usually renew a certificate when a third is
// left, so a renewal has failed by then, whether the certificate lasts for days or for years.
func (v Validity) EndsSoon(now time.Time) bool { return v.Until.Sub(now) < v.Until.Sub(v.From)/6 }
