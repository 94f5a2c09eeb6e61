package replica_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config/provision"
)

// The balancers work with the files of `key cert`, and forward nothing to a replica whose certificate is from another CA.
func TestBalancersUseTLS(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, test := range balancers {
		t.Run(name, func(t *testing.T) {
			w := makeCluster(t)
			files, cert := issueCertificate(t, w.host)
			_, foreign := issueCertificate(t, w.host)
			var addrs [2]string
			for i, cert := range []tls.Certificate{foreign, cert} {
				replica := httptest.NewUnstartedServer(http.HandlerFunc(func(resp http.ResponseWriter, _ *http.Request) {
					if i == 0 {
						t.Error("the balancer trusts another CA")
					}
					_, _ = io.WriteString(resp, readyBody)
				}))
				replica.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
				replica.StartTLS()
				t.Cleanup(replica.Close)
				addrs[i] = replica.Listener.Addr().String()
			}
			addr := runBalancer(t, test.file, addrs, w.host, func(text, dir string) string {
				return test.fill(strings.NewReplacer("/etc/haproxy", files, "/etc/nginx/baton", files).Replace(text), dir)
			}, test.command...)

			ca, err := os.ReadFile(filepath.Join(files, provision.CAFile))
			if err != nil {
				t.Fatal(err)
			}
			roots := x509.NewCertPool()
			roots.AppendCertsFromPEM(ca)
			c := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
			defer c.CloseIdleConnections()
			for range 2 * len(addrs) {
				w.until("the balancer serves", func() bool {
					resp, err := c.Get("https://" + addr + "/readyz") //nolint:noctx // this test's own server
					return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
				})
			}
		})
	}
}

// issueCertificate returns a certificate from a new CA, and a directory with the files that the balancers need.
func issueCertificate(t *testing.T, host string) (string, tls.Certificate) {
	t.Helper()
	dir := t.TempDir()
	ca, err := provision.NewCA(t.TempDir())
	if err == nil {
		_, err = ca.WriteCertificate(dir, []string{host, "replicas"})
	}
	certPEM, errCert := os.ReadFile(filepath.Join(dir, "cert.pem"))
	keyPEM, errKey := os.ReadFile(filepath.Join(dir, "keys/key.pem"))
	cert, errPair := tls.X509KeyPair(certPEM, keyPEM)
	if err := errors.Join(err, errCert, errKey, errPair,
		os.WriteFile(filepath.Join(dir, "baton.pem"), append(certPEM, keyPEM...), 0o600)); err != nil {
		t.Fatal(err)
	}
	return dir, cert
}
