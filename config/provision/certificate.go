package provision

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/baton-ha/baton/config"
)

const (
	caYears          = 10
	certificateYears = 1
	// backdating lets clients whose clocks are behind accept a new certificate.
	backdating = 24 * time.Hour
	// renewalMargin is how long a certificate must remain valid to pass [CA.CheckCertificate]. It is longer than the
	// period in which a node warns about the expiry.
	renewalMargin = 90 * 24 * time.Hour
)

// CA is a private certificate authority, which issues the certificates of the nodes' APIs. Its directory contains
// ca.pem and ca.key. While a CA is being replaced, ca.pem lists several certificates, and the first one issues.
type CA struct {
	dir     string
	trusted []byte // the content of ca.pem
	cert    *x509.Certificate
}

// NewCA creates a CA in dir. It fails if dir already contains one.
func NewCA(dir string) (*CA, error) {
	name := fmt.Sprintf("baton CA %x", randomBytes(4)) // unique, so that clients can tell two trusted CAs apart
	cert, key, err := signCertificate(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().AddDate(caYears, 0, 0),
		IsCA: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}, nil)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	// The certificate comes first, so that a directory whose key is in a safe does not get an unrelated key.
	if err := config.WriteNewFile(filepath.Join(dir, CAFile), cert, 0o644); err != nil {
		return nil, err
	}
	if err := config.WriteSecretFile(filepath.Join(dir, caKeyFile), key); err != nil {
		return nil, errors.Join(err, os.Remove(filepath.Join(dir, CAFile)))
	}
	return OpenCA(dir)
}

// OpenCA opens the CA in dir. Its key is read only when it issues a certificate.
func OpenCA(dir string) (_ *CA, err error) {
	ca := &CA{dir: dir}
	ca.trusted, ca.cert, err = readCertificate(filepath.Join(dir, CAFile))
	return ca, err
}

// Path returns the file that clients must trust.
func (ca *CA) Path() string { return filepath.Join(ca.dir, CAFile) }

// WriteCertificate issues a certificate for hosts, and writes it to the node directory out, along with its key and a
// copy of ca.pem. It replaces the previous versions of these files, and returns the certificate's expiry.
func (ca *CA) WriteCertificate(out string, hosts []string) (time.Time, error) {
	cert, key, err := ca.issue(hosts)
	if err != nil {
		return time.Time{}, err
	}
	if err := makeNodeDir(out); err != nil {
		return time.Time{}, err
	}
	if err := errors.Join(
		config.ReplaceFile(filepath.Join(out, tlsKeyFile), key, 0o600),
		config.ReplaceFile(filepath.Join(out, tlsCertFile), cert, 0o644),
		config.ReplaceFile(filepath.Join(out, CAFile), ca.trusted, 0o644),
	); err != nil {
		return time.Time{}, err
	}
	return ca.CheckCertificate(out, hosts)
}

// CheckCertificate returns the expiry of the certificate in the node directory dir. It returns an error if ca has not
// issued that certificate for all hosts, or if the certificate expires soon and a new one would last longer.
func (ca *CA) CheckCertificate(dir string, hosts []string) (time.Time, error) {
	path := filepath.Join(dir, tlsCertFile)
	_, cert, err := readCertificate(path)
	if err != nil {
		return time.Time{}, err
	}
	opts := x509.VerifyOptions{Roots: x509.NewCertPool()}
	opts.Roots.AddCert(ca.cert)
	for _, opts.DNSName = range hosts {
		if _, err := cert.Verify(opts); err != nil {
			return time.Time{}, fmt.Errorf("%s: %w", path, err)
		}
	}
	if time.Until(cert.NotAfter) < renewalMargin && cert.NotAfter.Before(ca.cert.NotAfter) {
		return time.Time{}, fmt.Errorf("%s expires on %s: renew it", path, cert.NotAfter.Format(time.DateOnly))
	}
	return cert.NotAfter, nil
}

// issue returns a new certificate for hosts, and its key, both as PEM.
func (ca *CA) issue(hosts []string) (cert, key []byte, err error) {
	if time.Now().After(ca.cert.NotAfter) {
		return nil, nil, fmt.Errorf("the CA in %s expired on %s: see operating/keys.md#replace-the-private-ca",
			ca.Path(), ca.cert.NotAfter.Format(time.DateOnly))
	}
	caKey, err := config.ReadFileLimited(filepath.Join(ca.dir, caKeyFile), config.MaxCertBytes)
	if err != nil {
		return nil, nil, err
	}
	issuer, err := tls.X509KeyPair(ca.trusted, caKey)
	if err != nil {
		return nil, nil, fmt.Errorf("%s must be the key of the first certificate in %s: %w",
			filepath.Join(ca.dir, caKeyFile), ca.Path(), err)
	}
	c := &x509.Certificate{
		Subject:  pkix.Name{CommonName: fmt.Sprintf("%.64s", hosts[0])},
		NotAfter: time.Now().AddDate(certificateYears, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	if c.NotAfter.After(ca.cert.NotAfter) { // the node sees only its own certificate, and must warn in time
		c.NotAfter = ca.cert.NotAfter
	}
	for _, host := range hosts {
		if err := config.CheckHost("host", host); err != nil {
			return nil, nil, err
		}
		if ip, err := netip.ParseAddr(host); err == nil {
			c.IPAddresses = append(c.IPAddresses, ip.AsSlice())
		} else {
			c.DNSNames = append(c.DNSNames, host)
		}
	}
	return signCertificate(c, &issuer)
}

// signCertificate generates a key for c, and returns the certificate and that key as PEM. If issuer is nil, c signs
// itself.
func signCertificate(c *x509.Certificate, issuer *tls.Certificate) (cert, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader) // browsers do not accept Ed25519
	if err != nil {
		return nil, nil, err
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: c, PrivateKey: private}
	}
	c.NotBefore, c.BasicConstraintsValid = time.Now().Add(-backdating), true
	cert, err = x509.CreateCertificate(rand.Reader, c, issuer.Leaf, private.Public(), issuer.PrivateKey)
	if err != nil {
		return nil, nil, err
	}
	if key, err = x509.MarshalPKCS8PrivateKey(private); err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), nil
}

// readCertificate returns the content of a PEM file, and the first certificate in it.
func readCertificate(path string) ([]byte, *x509.Certificate, error) {
	data, err := config.ReadFileLimited(path, config.MaxCertBytes)
	if err != nil {
		return nil, nil, err
	}
	first, _ := pem.Decode(data)
	if first == nil {
		return nil, nil, errors.New(path + " contains no PEM certificate")
	}
	cert, err := x509.ParseCertificate(first.Bytes)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, cert, nil
}
