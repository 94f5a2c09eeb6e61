package server_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/server"
)

// tokensOf returns a token for each comma-separated list of scopes. The list also serves as the token's secret.
func tokensOf(t *testing.T, lists ...string) settings.Tokens {
	t.Helper()
	tokens := settings.Tokens{}
	for _, list := range lists {
		scope, err := settings.ParseScope(list)
		if err != nil {
			t.Fatal(err)
		}
		hash := settings.HashToken(list)
		tokens[hash] = settings.Token{Name: strings.ReplaceAll(list, ",", "-"), Hash: hash, Scope: scope}
	}
	return tokens
}

func withTokens(t *testing.T, log io.Writer, tokens settings.Tokens) *server.Server {
	t.Helper()
	cfg := defaultConfig()
	cfg.Listen = "127.0.0.1:0"
	cfg.ValidTokens = tokens
	s, err := server.New(cfg, newBackend(2).api(), fakeParser{}, zerolog.New(log).Level(zerolog.TraceLevel))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// unread is a request body that records whether it was read. A refused request must be refused before that.
type unread struct{ read bool }

func (u *unread) Read([]byte) (int, error) {
	u.read = true
	return 0, io.EOF
}

// TestTokensOnAllRoutes requests every route with every kind of token. Any route that this test does not list must
// require the read scope.
func TestTokensOnAllRoutes(t *testing.T) {
	const both = "read,monitor"
	kinds := []string{"submit", "read", "monitor", both}
	admitted := map[string][]string{
		"/v1/transactions":              {"submit"},
		"/v1/transactions?dry_run=0":    {"submit"},
		"/v1/transactions?dry_run=1":    {"read", both},
		"/v1/transactions?dry_run=true": {"read", both},
		"/v1/transactions?dry%5Frun=1":  {"read", both},
		"/v1/events?cluster=1":          {both},
		"/v1/status":                    {"read", "monitor", both},
		"/v1/upgrade":                   {"read", "monitor", both},
		"/v1/cluster":                   {"monitor", both},
		"/v1/leaders":                   {"monitor", both},
		"/metrics":                      {"monitor", both},
		"/nothing":                      kinds,
	}
	open := regexp.MustCompile(`^/(healthz|readyz|leader|docs|page/\w+\.(js|css|svg)|)$`)
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		s := withTokens(t, zerolog.SyncWriter(&log), tokensOf(t, append(kinds, "monitor,read,submit")...))
		s.SetTokens(tokensOf(t, kinds...))
		routes := append(s.Routes(), [2]string{"GET", "/nothing"})
		for path := range admitted {
			if strings.Contains(path, "dry") {
				routes = append(routes, [2]string{"POST", path})
			}
		}
		for _, route := range append(routes, [2]string{"GET", "/v1/events?cluster=1"}) {
			path := regexp.MustCompile(`\{\w.*?\}`).ReplaceAllString(strings.TrimSuffix(route[1], "{$}"), "1")
			want := map[string]api.Code{
				"": api.CodeBadToken, "Bearer": api.CodeBadToken, "Bearer wrong-secret": api.CodeBadToken,
				"Basic read": api.CodeBadToken, "Bearer monitor,read,submit": api.CodeBadToken, // revoked
				"Bearer read" + strings.Repeat("d", 15<<10): api.CodeBadToken,
			}
			for _, kind := range kinds {
				want["bearer "+kind] = api.CodeMissingScope
				list, named := admitted[path]
				if slices.Contains(list, kind) || !named && strings.Contains(kind, "read") {
					want["bearer "+kind] = ""
				}
			}
			for header, code := range want {
				if open.MatchString(path) {
					code = ""
				}
				for _, method := range []string{route[0], strings.Replace(route[0], "GET", "HEAD", 1)} {
					checkAccess(t, s.Handler(), method, path, header, code)
				}
			}
		}
		if len(routes) < 40 || strings.Contains(log.String(), "wrong-secret") {
			t.Errorf("%d routes, or the log has a token", len(routes))
		}
	})
}

// checkAccess sends a request and checks that it is refused with code. If code is empty, the request must not be
// refused with 401 or 403.
func checkAccess(t *testing.T, h http.Handler, method, path, authorization string, code api.Code) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second) // ends a stream
	defer cancel()
	body, w := &unread{}, httptest.NewRecorder()
	r := httptest.NewRequestWithContext(ctx, method, path, body)
	r.Header.Set("Authorization", authorization)
	func() {
		defer func() { _ = recover() }() // a stream aborts its connection
		h.ServeHTTP(w, r)
	}()
	status := map[api.Code]int{api.CodeBadToken: 401, api.CodeMissingScope: 403}[code]
	refused := w.Code == 401 || w.Code == 403
	if refused != (code != "") || refused && (w.Code != status || body.read ||
		!strings.Contains(w.Body.String(), `"code":"`+string(code)) ||
		(w.Header().Get("WWW-Authenticate") != "") != (status == 401)) {
		t.Errorf("%s %s with %.30q: %d %.100s, want %q", method, path, authorization, w.Code, w.Body, code)
	}
}

func TestEmptyTokenListDeniesAll(t *testing.T) {
	checkAccess(t, withTokens(t, io.Discard, settings.Tokens{}).Handler(), "GET", "/v1/status", "", api.CodeBadToken)
	checkAccess(t, withTokens(t, io.Discard, nil).Handler(), "GET", "/v1/status", "Bearer any", "")
	cfg := defaultConfig()
	cfg.Listen = "127.0.0.1:0"
	cfg.Auth = "a file that nobody has read"
	if cfg.Validate() == nil {
		t.Error("the API would be open")
	}
}

// TestRevocationEndsStreams verifies that a stream ends when its token is revoked, and that a stream without a token
// ends when authentication is enabled. Other streams must stay open.
func TestRevocationEndsStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withTokens(t, io.Discard, nil)
		endless := s.Protect(settings.ScopeRead, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
		}))
		ended := make(chan string, 6)
		for _, h := range []http.Handler{s.Handler(), endless} {
			for _, token := range []string{"", "read", "read,submit"} {
				r := httptest.NewRequestWithContext(t.Context(), "GET", "/v1/events", nil)
				api.SetToken(r.Header, token)
				go func() {
					defer func() { _ = recover(); ended <- token }() // the stream aborts its connection
					h.ServeHTTP(httptest.NewRecorder(), r)
				}()
			}
		}
		for _, step := range []struct {
			tokens settings.Tokens
			ends   string
		}{{tokensOf(t, "read", "read,submit"), ""}, {tokensOf(t, "read,submit"), "read"}} {
			synctest.Wait()
			s.SetTokens(step.tokens)
			synctest.Wait()
			if len(ended) != 2 || <-ended != step.ends || <-ended != step.ends {
				t.Fatalf("not exactly the streams of %q have ended", step.ends)
			}
		}
		checkAccess(t, endless, "GET", "/sync/v1/states", "Bearer read", api.CodeBadToken)
	})
}

// revokingBody is a request body that revokes all tokens when it is read.
type revokingBody struct {
	io.Reader
	server *server.Server
}

func (b revokingBody) Read(p []byte) (int, error) {
	b.server.SetTokens(settings.Tokens{})
	return b.Reader.Read(p)
}

// revokingWriter is a response writer that revokes all tokens when the handler accesses the response headers.
type revokingWriter struct {
	*httptest.ResponseRecorder
	server *server.Server
}

func (w revokingWriter) Header() http.Header {
	w.server.SetTokens(settings.Tokens{})
	return w.ResponseRecorder.Header()
}

// TestRevocationEndsSlowRequests covers a token that is valid when the request headers arrive, but is revoked before
// the body arrives or before the response is sent. The request must be aborted.
func TestRevocationEndsSlowRequests(t *testing.T) {
	b := newBackend(2)
	b.submit = func(context.Context, *block.Tx) (api.Receipt, error) {
		t.Error("the transaction was submitted")
		return api.Receipt{}, nil
	}
	s, _ := start(t, b, nil)
	mustAbort := func(w http.ResponseWriter, r *http.Request) {
		t.Helper()
		defer func() {
			if recover() == nil {
				t.Errorf("%s: the connection stays open", r.URL)
			}
		}()
		s.SetTokens(tokensOf(t, "read,submit"))
		api.SetToken(r.Header, "read,submit")
		r.Header.Set("Content-Type", "application/json")
		s.Handler().ServeHTTP(w, r)
	}
	body := revokingBody{strings.NewReader(requestOf(t, block.SignTx(userKey, []byte("{}")))), s}
	mustAbort(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), "POST", "/v1/transactions", body))
	w := revokingWriter{httptest.NewRecorder(), s}
	mustAbort(w, httptest.NewRequestWithContext(t.Context(), "GET", "/v1/blocks/1", nil))
	mustAbort(w, httptest.NewRequestWithContext(t.Context(), "GET", "/v1/status", nil))
	if w.Body.Len() > 0 {
		t.Errorf("the client has received %s", w.Body)
	}
}

type waiting string

func (w waiting) HaltReason() string { return string(w) }

func TestPlaceholderNeedsTokens(t *testing.T) {
	free, _ := start(t, newBackend(0), nil)
	cfg := defaultConfig()
	cfg.Listen = strings.Replace(free.Addr().String(), "127.0.0.1", "127.0.0.9", 1)
	cfg.ValidTokens = tokensOf(t, "read")
	p, err := server.StartPlaceholder(t.Context(), cfg, "", waiting("for node2"), zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close(t.Context())
	for path, want := range map[string]int{"/healthz": 200, "/readyz": 503, "/metrics": 401, "/v1/status": 401} {
		if a := do(t, "GET", "http://"+cfg.Listen+path, ""); a.status != want || strings.Contains(a.body, "node2") {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+cfg.Listen+"/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	api.SetToken(r.Header, "read")
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusForbidden {
		t.Errorf("/metrics without the monitor scope: status %d", resp.StatusCode)
	}
}

// dryRunCounter is an application that counts its dry runs.
type dryRunCounter struct {
	server.Application
	count int
}

func (c *dryRunCounter) DryRun(context.Context, *block.Tx) (api.DryRun, error) {
	c.count++
	return api.DryRun{}, nil
}

func TestRevocationPreventsDryRun(t *testing.T) {
	backend, cfg := newBackend(2).api(), defaultConfig()
	app := &dryRunCounter{Application: backend.Application}
	backend.Application = app
	cfg.Listen = "127.0.0.1:0"
	s, err := server.New(cfg, backend, fakeParser{}, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	post := func(body io.Reader) {
		defer func() { _ = recover() }() // a revocation aborts the connection
		r := httptest.NewRequestWithContext(t.Context(), "POST", "/v1/transactions?dry_run=1", body)
		r.Header.Set("Content-Type", "application/json")
		s.Handler().ServeHTTP(httptest.NewRecorder(), r)
	}
	request := requestOf(t, block.SignTx(userKey, []byte("{}")))
	post(strings.NewReader(request))
	post(revokingBody{strings.NewReader(request), s})
	if app.count != 1 {
		t.Errorf("%d dry runs, want only the one before the revocation", app.count)
	}
}
