package evm

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestProviderCannotEchoItsAPIKey(t *testing.T) {
	const key = "5f0c1d2e3a4b5c6d"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"error":{"code":-32000,"message":"invalid key %s"}}`, key)
	}))
	defer server.Close()
	for _, suffix := range []string{"/v3/" + key, "?apikey=" + key} {
		p := &provider{url: server.URL + suffix, http: server.Client(), timeout: time.Minute}
		if err := p.checkChainID(t.Context(), 1); err == nil || !strings.Contains(err.Error(), "invalid key (hidden)") {
			t.Errorf("%s: got %v, want the provider's message without the key", suffix, err)
		}
	}
}
