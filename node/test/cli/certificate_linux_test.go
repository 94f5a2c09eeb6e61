package cli

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// days is the validity period of a certificate, in days relative to now.
type days struct{ from, until int }

var (
	freshLeaf   = days{-1, 89}
	freshIssuer = days{-100, 900}
)

// renew writes a certificate chain and its key to cert.pem and keys/key.pem of node i, the paths that the guide uses.
// It returns both as PEM.
func (s *site) renew(i int, leaf, issuer days) (chain, key []byte) {
	s.t.Helper()
	private := config.NewKey()
	now := time.Now()
	for _, d := range []days{leaf, issuer} {
		cert := &x509.Certificate{NotBefore: now.AddDate(0, 0, d.from), NotAfter: now.AddDate(0, 0, d.until)}
		der, err := x509.CreateCertificate(rand.Reader, cert, cert, private.Public(), private)
		s.must(err)
		chain = append(chain, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	der, err := x509.MarshalPKCS8PrivateKey(private)
	s.must(err)
	key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	s.must(os.WriteFile(s.file(i, "cert.pem"), chain, 0o600))
	s.must(os.WriteFile(s.file(i, "keys/key.pem"), key, 0o600))
	return chain, key
}

// useTLS creates the first certificate for node i and enables TLS in its config.
func (s *site) useTLS(i int, leaf, issuer days) {
	s.renew(i, leaf, issuer)
	s.set(i, "api.tls_cert", "cert.pem", "api.tls_key", "keys/key.pem", "sync.listen", s.hosts[i]+":7003")
}

// wantServed checks that the API and sync listeners of node i both serve the certificate that is currently on disk.
func (s *site) wantServed(i int) {
	s.t.Helper()
	want, err := tls.LoadX509KeyPair(s.file(i, "cert.pem"), s.file(i, "keys/key.pem"))
	s.must(err)
	for _, port := range []string{":7002", ":7003"} {
		dialer := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}
		conn, err := dialer.DialContext(s.t.Context(), "tcp", s.hosts[i]+port)
		s.must(err)
		if !conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Equal(want.Leaf) {
			s.t.Errorf("%s%s serves another certificate", s.hosts[i], port)
		}
		s.must(conn.Close())
	}
}

// Every node has a certificate that has expired or is about to expire. Following the advice of `baton status` clears
// the warning.
func TestCertificateAdvice(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	s.useTLS(0, days{-80, 10}, freshIssuer)
	s.useTLS(1, days{-91, -1}, freshIssuer)
	s.useTLS(2, freshLeaf, days{-900, -1})
	s.start()
	awaitOutput(t, s.on(0, "status"), "WARNING: 3 of 3 voters", "exit 1",
		s.hosts[0]+":7000): the API's TLS certificate is valid only until",
		s.hosts[1]+":7000): api.tls_cert: the certificate, or an issuer in its file, expired",
		s.hosts[2]+":7000): api.tls_cert: the certificate, or an issuer in its file, expired",
		"Next: Renew api.tls_cert, and run `baton reload`.")

	// Once the last certificate has expired, no client can connect.
	s.stopNode(0)
	s.renew(0, days{-91, -1}, freshIssuer)
	s.restartNode(0)
	awaitOutput(t, s.on(0, "status"), "NO ACCESS", "exit 2", "Next: Renew api.tls_cert")

	// A certificate that expired while in use does not prevent a reload of other settings.
	s.set(1, "log.level", "warn")
	clitest.MustContain(t, mustSucceed(t, s.on(1, "reload")...), "changed: log.level")

	for i := range s.hosts {
		s.renew(i, days{0, 6}, freshIssuer) // short-lived, but new
		clitest.MustContain(t, mustSucceed(t, s.on(i, "reload")...), "changed: api.tls_cert")
		s.wantServed(i)
	}
	awaitOutput(t, s.on(0, "status"), "OK: 3 of 3 voters", "exit 0")
	awaitOutput(t, s.on(0, "key rotate-processor"), "signs from block 1", "exit 0") // the chain still produces blocks
}

func TestCertificateRenewal(t *testing.T) {
	s := newSite(t, 1)
	s.useTLS(0, freshLeaf, freshIssuer)
	s.start()
	awaitOutput(t, s.on(0, "status"), "OK: 1 of 1")

	chain, key := s.renew(0, freshLeaf, freshIssuer)
	awaitOutput(t, s.on(0, "status"), "OK: 1 of 1") // the node still uses the old certificate
	s.must(os.WriteFile(s.file(0, "cert.pem"), append(key, chain...), 0o600))
	clitest.MustContain(t, mustSucceed(t, s.on(0, "reload")...), "changed: api.tls_cert")
	awaitOutput(t, s.on(0, "status"), "OK: 1 of 1")

	for _, bad := range [][2]days{{{-91, -1}, freshIssuer}, {freshLeaf, {-900, -1}}} {
		s.renew(0, bad[0], bad[1])
		clitest.MustContain(t, mustFail(t, s.on(0, "reload")...), "api.tls_cert", "expired")
		clitest.MustContain(t, mustFail(t, s.on(0, "config check")...), "cert.pem", "expired")
	}
	awaitOutput(t, s.on(0, "status"), "OK: 1 of 1")
}

func TestMoveMentionsTheCertificate(t *testing.T) {
	s := newSite(t, 1)
	if out := s.warns(s.on(0, "member move --host "+clitest.UniqueHost())...); strings.Contains(out, "new certificate") {
		t.Errorf("a node without TLS needs no certificate:\n%s", out)
	}
	s.useTLS(0, freshLeaf, freshIssuer)
	mustRemark(t, s.on(0, "member move --host "+clitest.UniqueHost()), "new certificate", s.file(0, "cert.pem"))
}
