package server_test

import (
	"context"
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/api"
)

func TestUnknownAndRepeatedParametersAreRefused(t *testing.T) {
	b := newBackend(2)
	b.query = func(context.Context, string, url.Values, bool) ([]byte, error) { return []byte("1"), nil }
	base := serve(t, b, nil)
	account := "/v1/accounts/" + strings.Repeat("ab", 32)
	for _, c := range []struct{ method, path, named string }{
		{"GET", account + "?heigth=1", `unknown parameter "heigth": this path accepts only consistency, proof`},
		{"GET", account + "?pubkey=1", `unknown parameter "pubkey"`},
		{"GET", account + "?proof=1&proof=0", `"proof" is given more than once`},
		{"GET", "/v1/status?x", `unknown parameter "x": this path accepts no parameters`},
		{"GET", "/v1/events?types=a", `"types"`},
		{"GET", "/v1/app/a?consistency=local&consistency=local", `"consistency" is given more than once`},
		{"GET", "/healthz?%zz", "malformed"},
		{"POST", "/v1/transactions?dryrun=1", `"dryrun"`},
	} {
		got := wantError(t, c.path, do(t, c.method, base+c.path, ""), 400, "malformed")
		if !strings.Contains(got.Message, c.named) {
			t.Errorf("%s: %s", c.path, got.Message)
		}
	}
	for _, path := range []string{"/v1/events?type=a&type=b", "/v1/app/a?x=1&x=2&path=3", account + "?"} {
		if a := do(t, "HEAD", base+path, ""); a.status != 200 {
			t.Errorf("%s: status %d", path, a.status)
		}
	}
}

func TestEmptyParametersAreRefused(t *testing.T) {
	b := newBackend(2)
	b.query = func(_ context.Context, _ string, args url.Values, _ bool) ([]byte, error) {
		return json.Marshal(args)
	}
	b.bridges.Bridges = []api.Bridge{}
	base := serve(t, b, nil)
	for path, name := range map[string]string{
		"/v1/blocks?limit=":                "limit",
		"/v1/blocks?limit=1&from":          "from",
		"/v1/assets?limit=":                "limit",
		"/v1/assets?after=":                "after",
		"/v1/bridges/a/withdrawals?limit=": "limit",
		"/v1/recent?blocks=":               "blocks",
		"/v1/state/00?proof=":              "proof",
		"/v1/events?type=a&type=":          "type",
		"/v1/app/a?consistency=":           "consistency",
	} {
		got := wantError(t, path, do(t, "GET", base+path, ""), 400, "malformed")
		if want := `the parameter "` + name + `" is empty`; got.Message != want {
			t.Errorf("%s: %s", path, got.Message)
		}
	}
	// This is how the client libraries send an empty string argument to an application query.
	if a := do(t, "GET", base+"/v1/app/a?cursor=", ""); a.status != 200 || !strings.Contains(a.body, `"cursor":[""]`) {
		t.Errorf("the application's parameter: %d %s", a.status, a.body)
	}
}

func TestContradictoryParametersAreRefused(t *testing.T) {
	base := serve(t, newBackend(2), nil)
	for _, path := range []string{
		"/v1/events?app=0&type=sold",
		"/v1/events?type=sold,offered",
		"/v1/app/a?at_height=1&consistency=linearizable",
		"/v1/accounts/" + strings.Repeat("ab", 32) + "/transactions?after=2.0&before=1.0",
	} {
		if a := do(t, "HEAD", base+path, ""); a.status != 400 {
			t.Errorf("%s: status %d", path, a.status)
		}
	}
}
