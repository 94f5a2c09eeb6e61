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

// With the rules switched off, every flood blocks other clients, and a request with a foreign host name is answered.
func TestMutationFloods(t *testing.T) {
	for name, f := range floods() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := defaultConfig()
			cfg.Listen = "127.0.0.1:0"
			small(&cfg)
			s, err := server.New(cfg, large(1<<20), zerolog.Nop())
			if err != nil {
				t.Fatal(err)
			}
			s.Break()
			if err := s.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			defer func() {
				ctx, cancel := context.WithCancel(context.Background())
				cancel() // what the flood began does not end
				_ = s.Shutdown(ctx)
			}()
			base := "http://" + s.Addr().String()
			foreign := func() int {
				req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+"/healthz", nil)
				if err != nil {
					t.Fatal(err)
				}
				req.Host = "evil.example"
				return send(t, req).status
			}
			if got := foreign(); got != http.StatusOK {
				t.Errorf("a foreign host is answered %d", got)
			}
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
