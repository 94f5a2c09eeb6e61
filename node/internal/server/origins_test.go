package server_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/server"
)

func fromPage(t *testing.T, method, url, origin, host string) response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Host = host
	req.Header.Set("Origin", origin)
	if method == http.MethodOptions {
		req.Header.Set("Access-Control-Request-Method", "POST")
	}
	return send(t, req)
}

func TestOrigins(t *testing.T) {
	const shop, allowed = "https://shop.example", "Access-Control-Allow-Origin"
	with := func(origins ...string) string {
		return serve(t, newBackend(1), func(c *server.Config) { c.Origins = origins })
	}
	closed, some, open := with(), with(shop, "http://localhost:*"), with("*")
	for _, c := range []struct {
		base, origin string
		want         bool
	}{
		{closed, shop, false},
		{open, shop, true},
		{some, shop, true},
		{some, "http://localhost:5173", true},
		{some, "http://localhost", true},
		{some, shop + ":8443", false},
		{some, shop + ".evil.example", false},
		{some, "http://shop.example", false},
		{some, "http://localhost.evil.example:80", false},
		{some, "http://localhost:80.evil.example", false},
		{some, "5173", false},
		{some, "null", false},
	} {
		for _, path := range []string{"/v1/status", "/nothing"} { // a page must be able to read errors too
			if a := fromPage(t, "GET", c.base+path, c.origin, ""); (a.header.Get(allowed) == c.origin) != c.want {
				t.Errorf("%s reads %s: %v", c.origin, path, a.header)
			}
		}
		a := fromPage(t, "OPTIONS", c.base+"/v1/transactions", c.origin, "")
		if !c.want {
			wantError(t, c.origin, a, 403, api.CodeWrongOrigin)
		} else if a.status != 204 || a.header.Get(allowed) != c.origin || a.header.Get("Vary") != "Origin" {
			t.Errorf("preflight of %s: %d %v", c.origin, a.status, a.header)
		}
	}
	wantError(t, "rebinding", fromPage(t, "GET", open+"/v1/status", shop, "shop.example"), 421, api.CodeWrongHost)
}

func TestDryRunRequests(t *testing.T) {
	url := serve(t, newBackend(1), nil) + "/v1/transactions?dry_run="
	const unsigned = `{"payload":"{}"}`
	if a := do(t, "POST", url+"1", unsigned); a.status != 200 || !strings.HasPrefix(a.body, `{"dry_run":true,`) {
		t.Errorf("%d %s", a.status, a.body)
	}
	signed := `{"payload":"{}","signature":"` + strings.Repeat("11", 64) + `"}`
	for value, body := range map[string]string{"0": unsigned, "": signed, "yes": signed, "1": "[" + signed + "]"} {
		wantError(t, "dry_run="+value, do(t, "POST", url+value, body), 400, api.CodeMalformed)
	}
}
