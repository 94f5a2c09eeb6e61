package server_test

import (
	"net/http"
	"strings"
	"testing"
)

func TestAdminUpgrade(t *testing.T) {
	dir := t.TempDir()
	startAdmin(t, dir, newBackend(0).admin())
	for _, c := range []struct {
		method, body string
		status       int
		want         string
	}{
		{http.MethodGet, "", http.StatusOK, `"chain_version":"1","versions":null,"proposal":null`},
		{http.MethodPost, `{"op":"propose","version":"2"}`, http.StatusOK, `"proposal":{"version":"2"`},
		{http.MethodPost, `{"op":"propose","version":"2","force":true}`, http.StatusOK, `"force":true`},
		{http.MethodPost, `{"op":"propose","version":"1"}`, http.StatusUnprocessableEntity, "the chain runs 1"},
		{http.MethodPost, `{"op":"confirm"}`, http.StatusBadRequest, "must be propose or cancel"},
		{http.MethodPost, `{"op":"cancel"}`, http.StatusOK, `"proposal":null`},
	} {
		if a := callAdmin(t, dir, c.method, "/upgrade", c.body); a.status != c.status ||
			!strings.Contains(a.body, c.want) {
			t.Errorf("%s %s: %d %s", c.method, c.body, a.status, a.body)
		}
	}
}
