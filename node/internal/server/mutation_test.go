//go:build faults

package server_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/server"
)

// serveBroken starts a server with small limits and with its protection rules disabled, and returns its URL.
func serveBroken(t *testing.T) string {
	t.Helper()
	cfg := defaultConfig()
	cfg.Listen = "127.0.0.1:0"
	small(&cfg)
	s, err := server.New(cfg, large(1<<20).api(), fakeParser{}, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	s.Break()
	if err := s.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown(t.Context()) }) // already cancelled: flood requests never finish
	return "http://" + s.Addr().String()
}

// TestMutationForeignHost shows that, with the rule disabled, a request with a foreign Host header is served.
func TestMutationForeignHost(t *testing.T) {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, serveBroken(t)+"/healthz", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = "evil.example"
	if got := send(t, req).status; got != http.StatusOK {
		t.Errorf("a foreign host is answered %d", got)
	}
}

// TestMutationFloods shows that, with the rule disabled, every flood blocks other clients.
func TestMutationFloods(t *testing.T) {
	for name, f := range floods() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			base := serveBroken(t)
			f.begin(t, base)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, f.method, base+f.path, nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
			if err == nil {
				_ = resp.Body.Close()
				if resp.StatusCode != http.StatusTooManyRequests {
					t.Errorf("answered %d", resp.StatusCode)
				}
			}
		})
	}
}
