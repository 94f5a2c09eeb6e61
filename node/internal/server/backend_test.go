package server_test

import (
	"context"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/server"
)

// Every route must declare the areas that its handler calls. Otherwise it panics on a node that lacks one of them.
func TestRoutesSurviveMissingAreas(t *testing.T) {
	key := strings.Repeat("ab", 32)
	paths := strings.NewReplacer("{hash}", key, "{pubkey}", key, "{key}", key, "{height}", "1", "{id}", "1", "{$}", "")
	tx := requestOf(t, block.SignTx(userKey, []byte(`{}`)))
	for area := range reflect.TypeFor[server.Backend]().Fields() {
		if area.Name == "StatusReporter" {
			continue // required
		}
		synctest.Test(t, func(t *testing.T) {
			b := newBackend(2)
			b.query = func(context.Context, string, url.Values, bool) ([]byte, error) { return []byte("1"), nil }
			areas := b.api()
			reflect.ValueOf(&areas).Elem().FieldByIndex(area.Index).SetZero()
			cfg := defaultConfig()
			cfg.Listen = "127.0.0.1:0"
			var log strings.Builder
			s, err := server.New(cfg, areas, fakeParser{}, zerolog.New(&log).Level(zerolog.ErrorLevel))
			if err != nil {
				t.Fatal(err)
			}
			for _, route := range s.Routes() {
				for _, query := range []string{"", "?proof=1", "?dry_run=1", "?cluster=1", "?app=1&from=1"} {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second) // ends a stream
					target := paths.Replace(route[1]) + query
					r := httptest.NewRequestWithContext(ctx, route[0], target, strings.NewReader(tx))
					func() {
						defer func() { _ = recover() }() // a stream aborts its connection
						s.Handler().ServeHTTP(httptest.NewRecorder(), r)
					}()
					cancel()
					if log.Len() > 0 {
						t.Errorf("%s %s without %s: %.200s", route[0], r.URL, area.Name, log.String())
						log.Reset()
					}
				}
			}
		})
	}
}

func TestMissingAreaIsNotFound(t *testing.T) {
	base := serve(t, newBackend(0), nil) // the fake is not a MapReader
	wantError(t, "maps", do(t, "GET", base+"/v1/maps", ""), 404, api.CodeNotFound)
}

// A replica lacks the areas that change the cluster, and tells the operator to use a processor.
func TestReplicaRejectsClusterChanges(t *testing.T) {
	dir := t.TempDir()
	startAdmin(t, dir, server.AdminBackend{AdminNode: newBackend(0)})
	for _, tt := range []struct{ path, body string }{
		{"/leader/transfer", `{}`},
		{"/members", `{"op":"remove","id":"node3"}`},
		{"/upgrade", `{"op":"propose","version":"2"}`},
		{"/upgrade", `{"op":"cancel"}`},
		{"/upgrade/rehearse", `{}`},
		{"/keys/prepare", `{}`},
		{"/keys/rotate", `{}`},
		{"/pause", `{}`},
		{"/backup", `{}`},
	} {
		got := wantError(t, tt.path, callAdmin(t, dir, "POST", tt.path, tt.body), 422, api.CodeRejected)
		if !strings.Contains(got.Message, "run this command with a processor's config") {
			t.Errorf("%s: %s", tt.path, got.Message)
		}
	}
}
