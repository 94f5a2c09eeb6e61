package command

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/api"
)

// `account history` suggests the next page only if the index can serve it.
func TestAccountHistoryAtStartOfIndex(t *testing.T) {
	indexer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		page := api.AccountHistory{First: 30, Next: &api.Position{Height: 32}}
		switch r.URL.Query().Get("before") {
		case "32.0":
			page.Next.Height = 31
		case "31.0":
			w.WriteHeader(http.StatusGone)
			_ = json.NewEncoder(w).Encode(api.ErrorBody{Error: api.ErrorDetail{Code: api.CodeGone}})
			return
		}
		_ = json.NewEncoder(w).Encode(page)
	}))
	defer indexer.Close()
	history := []string{"account", "history", strings.Repeat("ab", 32), "--api", indexer.URL}
	if got := mustSucceed(t, history...); !strings.Contains(got, "--before 32.0") {
		t.Errorf("first page: %s", got)
	}
	if got := mustSucceed(t, append(history, "--before", "32.0")...); strings.Contains(got, "--before") {
		t.Errorf("last page: %s", got)
	}
}
