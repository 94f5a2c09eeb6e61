package server_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math/big"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// TestRateLimit verifies that a client that exceeds its rate limit receives 429 with Retry-After, and that health
// checks and metrics are exempt.
func TestRateLimit(t *testing.T) {
	s, base := start(t, newBackend(1), func(c *server.Config) { c.RateLimit, c.RateBurst = 1, 3 })
	var last response
	for range 4 {
		last = do(t, "GET", base+"/v1/status", "")
	}
	// On a slow machine the limit may recover between two requests, but not faster than this loop.
	for i := 0; last.status == 200 && i < 1000; i++ {
		last = do(t, "GET", base+"/v1/status", "")
	}
	wantError(t, "too often", last, 429, "overloaded")
	if !strings.Contains(last.body, "api.rate_limit is 1 per second") {
		t.Errorf("the error does not name the limit: %s", last.body)
	}
	if got := last.header.Get("Retry-After"); got != "1" {
		t.Errorf("Retry-After is %q", got)
	}
	for _, path := range []string{"/healthz", "/readyz", "/metrics", "/healthz", "/readyz", "/metrics"} {
		if a := do(t, "GET", base+path, ""); a.status != 200 {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
	s.SetRateLimit(0, 0)
	for range 20 {
		if a := do(t, "GET", base+"/v1/status", ""); a.status != 200 {
			t.Fatalf("without a limit: %d %s", a.status, a.body)
		}
	}
}

func selfSigned(t *testing.T, serial int64) tls.Certificate {
	t.Helper()
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(serial), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, pub, key)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// With a certificate the API serves only HTTPS, and the certificate can be replaced at run time.
func TestTLS(t *testing.T) {
	first, second := selfSigned(t, 1), selfSigned(t, 2)
	s, base := start(t, newBackend(1), func(c *server.Config) { c.Certificate = &first })
	base = strings.Replace(base, "http:", "https:", 1)
	get := func(trusted tls.Certificate) (int, error) {
		roots := x509.NewCertPool()
		roots.AddCert(trusted.Leaf)
		client := &http.Client{Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true, ForceAttemptHTTP2: true,
		}}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+"/v1/status", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Do(req)
		if err != nil {
			return 0, err
		}
		defer resp.Body.Close() //nolint:errcheck // only read from
		if resp.ProtoMajor != 1 {
			t.Errorf("spoke %s", resp.Proto)
		}
		return resp.StatusCode, nil
	}
	if status, err := get(first); status != 200 || err != nil {
		t.Errorf("%d, %v", status, err)
	}
	if err := s.SetCertificate(second); err != nil {
		t.Fatal(err)
	}
	if _, err := get(first); err == nil {
		t.Error("the old certificate is served")
	}
	if status, err := get(second); status != 200 || err != nil {
		t.Errorf("the new one: %d, %v", status, err)
	}
	if a := do(t, "GET", strings.Replace(base, "https:", "http:", 1)+"/v1/status", ""); a.status == 200 {
		t.Error("plain HTTP is served too")
	}
	plain, _ := start(t, newBackend(1), nil)
	if err := plain.SetCertificate(first); !errors.Is(err, server.ErrNoTLS) {
		t.Errorf("a certificate for plain HTTP: %v", err)
	}
}

func TestProfilesRequireAdminSocket(t *testing.T) {
	b := newBackend(1)
	dir := t.TempDir()
	startAdmin(t, dir, b.admin())
	for path, magic := range map[string]string{
		"/debug/pprof/heap": "\x1f\x8b", "/debug/pprof/goroutine?debug=1": "goroutine profile:",
		"/debug/pprof/profile?seconds=0": "\x1f\x8b",
		"/debug/pprof/trace?seconds=0":   "go 1",
	} {
		if a := callAdmin(t, dir, "GET", path, ""); a.status != 200 || !strings.HasPrefix(a.body, magic) {
			t.Errorf("%s: %d %.20q", path, a.status, a.body)
		}
	}
	wantError(t, "unknown", callAdmin(t, dir, "GET", "/debug/pprof/none", ""), 404, "not_found")
	wantError(t, "too long", callAdmin(t, dir, "GET", "/debug/pprof/profile?seconds=301", ""), 400, "malformed")
	base := serve(t, b, nil)
	for _, path := range []string{"/debug/pprof/", "/debug/pprof/heap"} {
		wantError(t, path, do(t, "GET", base+path, ""), 404, "not_found")
	}
}

func TestAdminReload(t *testing.T) {
	b := newBackend(1)
	var give error
	b.reload = func(_ context.Context) (adminapi.ReloadResult, error) {
		return adminapi.ReloadResult{Changed: []string{"log.level"}, Restart: []string{}}, give
	}
	dir := t.TempDir()
	startAdmin(t, dir, b.admin())
	if a := callAdmin(t, dir, "POST", "/reload", ""); a.status != 200 ||
		a.body != `{"changed":["log.level"],"restart":[]}`+"\n" {
		t.Errorf("%d %s", a.status, a.body)
	}
	give = apierror.Rejected("log.level is odd")
	if e := wantError(t, "broken", callAdmin(t, dir, "POST", "/reload", ""), 422,
		"rejected"); e.Message != "log.level is odd" {
		t.Errorf("said %q", e.Message)
	}
}
