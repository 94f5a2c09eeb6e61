package server_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
)

func TestSubmit(t *testing.T) {
	b := newBackend(0)
	payload := `{"chain_id":"test","é":"\u00e9<>&\"\n","big":12345678901234567890}`
	tx := block.SignTx(userKey, []byte(payload))
	var got *block.Tx
	b.submit = func(ctx context.Context, tx *block.Tx) (api.Receipt, error) {
		got = tx
		deadline, ok := ctx.Deadline()
		if left := time.Until(deadline); !ok || left > 30*time.Second || left < 20*time.Second {
			t.Errorf("backend has %v", left)
		}
		return api.Receipt{Hash: tx.Hash(), Height: 4, Index: 1, BlockHash: block.Hash{9}}, nil
	}
	base := serve(t, b, nil)
	for _, query := range []string{"", "?wait=final"} {
		a := do(t, "POST", base+"/v1/transactions"+query, requestOf(t, tx))
		want := fmt.Sprintf(`{"hash":"%s","height":4,"index":1,"block_hash":"%s"}`+"\n", tx.Hash(), block.Hash{9})
		if a.status != 200 || a.body != want {
			t.Errorf("got %d %s, want %s", a.status, a.body, want)
		}
		if got == nil || !bytes.Equal(got.Payload, tx.Payload) || got.Signature != tx.Signature {
			t.Errorf("backend got %+v", got)
		}
	}
	got = nil
	a := do(t, "POST", base+"/v1/transactions?wait=accepted", requestOf(t, tx))
	if want := fmt.Sprintf(`{"hash":"%s"}`+"\n", tx.Hash()); a.status != 202 || a.body != want || got != nil {
		t.Errorf("got %d %s, want %s", a.status, a.body, want)
	}
}

func TestSubmitErrors(t *testing.T) {
	b := newBackend(0)
	var give error
	b.submit = func(context.Context, *block.Tx) (api.Receipt, error) { return api.Receipt{}, give }
	b.submitAsync = func(context.Context, *block.Tx) (block.Hash, error) { return block.Hash{}, give }
	base := serve(t, b, nil)
	body := requestOf(t, block.SignTx(userKey, []byte("{}")))
	for _, c := range []struct {
		err    error
		status int
		code   api.Code
		retry  string
	}{
		{apierror.Malformed("unknown message type"), 400, "malformed", ""},
		{apierror.BadSignature(), 401, "bad_signature", ""},
		{apierror.BadNonce(0), 409, "bad_nonce", ""},
		{apierror.TooLarge(5), 413, "too_large", ""},
		{apierror.Rejected("overspend"), 422, "rejected", ""},
		{apierror.Overloaded(1500 * time.Millisecond), 429, "overloaded", "2"},
		{apierror.NoLeader(0), 503, "no_leader", "1"},
		{fmt.Errorf("forward: %w", apierror.NoLeader(3*time.Second)), 503, "no_leader", "3"},
		{apierror.UnknownOutcome(), 504, "unknown_outcome", ""},
		{errors.New("secret of the disk"), 504, "unknown_outcome", ""},
		{context.DeadlineExceeded, 504, "unknown_outcome", ""},
	} {
		give = c.err
		for _, query := range []string{"", "?wait=accepted"} {
			a := do(t, "POST", base+"/v1/transactions"+query, body)
			detail := wantError(t, c.err.Error()+query, a, c.status, c.code)
			if a.header.Get("Retry-After") != c.retry {
				t.Errorf("%v: Retry-After %q", c.err, a.header.Get("Retry-After"))
			}
			if strings.Contains(a.body, "secret") {
				t.Error("an internal error was shown")
			}
			if nonce := detail.ExpectedNonce; (nonce != nil) != (c.code == "bad_nonce") ||
				(nonce != nil && *nonce != 0) {
				t.Errorf("%v: expected_nonce in %s", c.err, a.body)
			}
		}
	}
	wantError(t, "wait", do(t, "POST", base+"/v1/transactions?wait=never", body), 400, "malformed")
	wantError(t, "query", do(t, "POST", base+"/v1/transactions?wait=%zz", body), 400, "malformed")
}

// TestSubmitTimeout verifies that a transaction that has no result by the timeout receives 504.
func TestSubmitTimeout(t *testing.T) {
	b := newBackend(0)
	b.submit = func(ctx context.Context, _ *block.Tx) (api.Receipt, error) {
		<-ctx.Done()
		return api.Receipt{}, fmt.Errorf("wait: %w", ctx.Err())
	}
	base := serve(t, b, func(c *server.Config) { c.SubmitTimeout = 20 * time.Millisecond })
	a := do(t, "POST", base+"/v1/transactions", requestOf(t, block.SignTx(userKey, []byte("{}"))))
	wantError(t, "timeout", a, 504, "unknown_outcome")
}

// TestSubmitOutlivesRequestDeadlines verifies that the header, body and write timeouts do not abort a request that is
// waiting for the backend.
func TestSubmitOutlivesRequestDeadlines(t *testing.T) {
	t.Parallel()
	b := newBackend(0)
	b.submit = func(ctx context.Context, tx *block.Tx) (api.Receipt, error) {
		select {
		case <-time.After(time.Second):
			return api.Receipt{Hash: tx.Hash()}, nil
		case <-ctx.Done():
			return api.Receipt{}, ctx.Err()
		}
	}
	b.account = func(ctx context.Context, _ [32]byte, _ bool) (api.Account, error) {
		select {
		case <-time.After(time.Second):
			return api.Account{}, nil
		case <-ctx.Done():
			return api.Account{}, ctx.Err()
		}
	}
	base := serve(t, b, func(c *server.Config) {
		c.HeaderTimeout, c.BodyTimeout, c.WriteTimeout = 400*time.Millisecond, 400*time.Millisecond,
			400*time.Millisecond
	})
	if a := do(t, "POST", base+"/v1/transactions", requestOf(t, block.SignTx(userKey, []byte("{}")))); a.status != 200 {
		t.Errorf("submit: %d %s", a.status, a.body)
	}
	if a := do(t, "GET", base+"/v1/accounts/"+strings.Repeat("00", 32), ""); a.status != 200 {
		t.Errorf("account: %d %s", a.status, a.body)
	}
}

func TestSubmitMalformed(t *testing.T) {
	b := newBackend(0)
	b.submit = func(context.Context, *block.Tx) (api.Receipt, error) {
		t.Error("reached the backend")
		return api.Receipt{}, nil
	}
	base := serve(t, b, nil)
	sig := strings.Repeat("ab", 64)
	for name, body := range map[string]string{
		"empty":              ``,
		"no object":          `7`,
		"text":               `"x"`,
		"null":               `null`,
		"no fields":          `{}`,
		"no signature":       `{"payload":"x"}`,
		"no payload":         `{"signature":"` + sig + `"}`,
		"empty payload":      `{"payload":"","signature":"` + sig + `"}`,
		"unknown field":      `{"payload":"x","signature":"` + sig + `","x":"y"}`,
		"duplicate":          `{"payload":"x","payload":"y","signature":"` + sig + `"}`,
		"duplicate, escaped": `{"payload":"x","p\u0061yload":"y","signature":"` + sig + `"}`,
		"other case":         `{"Payload":"x","signature":"` + sig + `"}`,
		"payload object":     `{"payload":{"a":1},"signature":"` + sig + `"}`,
		"payload null":       `{"payload":null,"signature":"` + sig + `"}`,
		"short signature":    `{"payload":"x","signature":"` + sig[2:] + `"}`,
		"not hex":            `{"payload":"x","signature":"` + sig[1:] + `g"}`,
		"cut off":            `{"payload":"x","signature":"` + sig + `"`,
		"trailing comma":     `{"payload":"x","signature":"` + sig + `",}`,
		"trailing object":    `{"payload":"x","signature":"` + sig + `"}{}`,
		"trailing garbage":   `{"payload":"x","signature":"` + sig + `"}x`,
		"not UTF-8":          "{\"payload\":\"\xff\",\"signature\":\"" + sig + `"}`,
		"control character":  "{\"payload\":\"\n\",\"signature\":\"" + sig + `"}`,
		"deep":               strings.Repeat(`{"payload":`, 20000),
	} {
		wantError(t, name, do(t, "POST", base+"/v1/transactions", body), 400, "malformed")
	}
}

func TestSubmitTooLarge(t *testing.T) {
	b := newBackend(0)
	base := serve(t, b, nil)
	url := base + "/v1/transactions"
	big := requestOf(t, block.SignTx(userKey, bytes.Repeat([]byte("x"), 3<<20)))
	wantError(t, "known length", do(t, "POST", url, big), 413, "too_large")

	req, err := http.NewRequestWithContext(t.Context(), "POST", url, io.MultiReader(strings.NewReader(big)))
	if err != nil {
		t.Fatal(err)
	}
	wantError(t, "chunked", send(t, req), 413, "too_large")

	req, err = http.NewRequestWithContext(t.Context(), "POST", url, strings.NewReader(big))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Expect", "100-continue")
	wantError(t, "asked first", send(t, req), 413, "too_large")

	envelope := len(requestOf(t, block.SignTx(userKey, nil)))
	fits := requestOf(t, block.SignTx(userKey, bytes.Repeat([]byte("x"), 1<<20-envelope)))
	if a := do(t, "POST", url, fits); len(fits) != 1<<20 || a.status != 200 {
		t.Errorf("exactly the limit, %d bytes: %d %s", len(fits), a.status, a.body)
	}
	over := requestOf(t, block.SignTx(userKey, bytes.Repeat([]byte("x"), 1<<20-envelope+1)))
	wantError(t, "one over", do(t, "POST", url, over), 413, "too_large")
}

// TestSlowBody verifies that a client that does not finish sending its body receives 408 and is disconnected.
func TestSlowBody(t *testing.T) {
	t.Parallel()
	base := serve(t, newBackend(0), func(c *server.Config) {
		c.HeaderTimeout, c.BodyTimeout = 400*time.Millisecond, 400*time.Millisecond
	})
	conn := dial(t, base)
	writeRaw(t, conn, "POST /v1/transactions HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n{")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	wantError(t, "slow", read(t, resp), 408, "slow_request")
	wantClosed(t, conn)

	conn = dial(t, base)
	writeRaw(t, conn, "GET /healthz HTTP/1.1\r\nHos")
	wantClosed(t, conn)
}

// A client must be able to tell a damaged request from a malformed transaction.
func TestDamagedRequestIsNotARejection(t *testing.T) {
	b := newBackend(0)
	b.submit = func(context.Context, *block.Tx) (api.Receipt, error) {
		return api.Receipt{}, apierror.Malformed("unknown message type")
	}
	base := serve(t, b, nil)
	body := requestOf(t, block.SignTx(userKey, []byte("{}")))

	conn := dial(t, base)
	writeRaw(t, conn, "POST /v1/transactions HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n{")
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	wantError(t, "half-closed connection", read(t, resp), 408, "slow_request")

	for _, test := range []struct {
		name, query, body string
		retryable         bool
	}{
		{"intact request", "", body, false},
		{"empty body", "", "", true},
		{"truncated body", "", body[:len(body)-10], true},
		{"truncated batch", "", "[" + body, true},
		{"unknown parameter", "?via=proxy", body, true},
		{"invalid wait", "?wait=1", body, true},
		{"invalid dry_run", "?dry_run=2", body, true},
	} {
		a := do(t, "POST", base+"/v1/transactions"+test.query, test.body)
		if got := wantError(t, test.name, a, 400, "malformed"); got.Retryable != test.retryable {
			t.Errorf("%s: got %s, want retryable = %t", test.name, a.body, test.retryable)
		}
	}
	if a := do(t, "POST", base+"/v1/transactions", `[{}]`); !strings.Contains(a.body, `"retryable":true`) {
		t.Errorf("damaged element of a batch: got %s", a.body)
	}
}

func TestSubmitOverloaded(t *testing.T) {
	b := newBackend(0)
	entered, leave := b.gate()
	base := serve(t, b, func(c *server.Config) { c.ConcurrentSubmits = 2 })
	body := requestOf(t, block.SignTx(userKey, []byte("{}")))
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			if a := do(t, "POST", base+"/v1/transactions", body); a.status != 200 {
				t.Errorf("%d %s", a.status, a.body)
			}
		})
	}
	<-entered
	<-entered
	a := do(t, "POST", base+"/v1/transactions", body)
	wantError(t, "third", a, 429, "overloaded")
	if a.header.Get("Retry-After") != "1" {
		t.Errorf("Retry-After %q", a.header.Get("Retry-After"))
	}
	if a := do(t, "GET", base+"/healthz", ""); a.status != 200 {
		t.Errorf("health of an overloaded node: %d", a.status)
	}
	if a := do(t, "GET", base+"/v1/blocks/0", ""); a.status != 200 {
		t.Errorf("reads of an overloaded node: %d", a.status)
	}
	close(leave)
	wg.Wait()
	go func() { <-entered }()
	if a := do(t, "POST", base+"/v1/transactions", body); a.status != 200 {
		t.Errorf("afterwards: %d %s", a.status, a.body)
	}
}

// TestHeldBytes verifies that the memory for request bodies is bounded, and is released afterwards.
func TestHeldBytes(t *testing.T) {
	b := newBackend(0)
	entered, leave := b.gate()
	base := serve(t, b, func(c *server.Config) { c.BodyBytes, c.HeldBytes = 3000, 5000 })
	body := requestOf(t, block.SignTx(userKey, bytes.Repeat([]byte("x"), 2600)))
	var wg sync.WaitGroup
	wg.Go(func() {
		if a := do(t, "POST", base+"/v1/transactions", body); a.status != 200 {
			t.Errorf("%d %s", a.status, a.body)
		}
	})
	<-entered
	wantError(t, "second", do(t, "POST", base+"/v1/transactions", body), 429, "overloaded")
	close(leave)
	wg.Wait()
	for range 5 { // failed requests must release their memory too
		wantError(t, "malformed", do(t, "POST", base+"/v1/transactions", strings.Repeat("x", 2900)), 400, "malformed")
	}
	go func() { <-entered }()
	if a := do(t, "POST", base+"/v1/transactions", body); a.status != 200 {
		t.Errorf("afterwards: %d %s", a.status, a.body)
	}
}

// When a client disconnects, the node stops waiting for its transaction.
func TestSubmitClientDisconnects(t *testing.T) {
	b := newBackend(0)
	entered, left := make(chan struct{}), make(chan struct{})
	b.submit = func(ctx context.Context, _ *block.Tx) (api.Receipt, error) {
		close(entered)
		<-ctx.Done()
		close(left)
		return api.Receipt{}, ctx.Err()
	}
	base := serve(t, b, nil)
	conn := dial(t, base)
	body := requestOf(t, block.SignTx(userKey, []byte("{}")))
	writeRaw(t, conn, "POST /v1/transactions HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body),
		body)
	<-entered
	_ = conn.Close()
	wait(t, left)
}

func dial(t *testing.T, base string) net.Conn {
	t.Helper()
	var d net.Dialer
	conn, err := d.DialContext(t.Context(), "tcp", strings.TrimPrefix(base, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// writeRaw writes raw bytes to a connection.
func writeRaw(t *testing.T, conn io.Writer, format string, args ...any) {
	t.Helper()
	if _, err := fmt.Fprintf(conn, format, args...); err != nil {
		t.Error(err)
	}
}

// wantClosed fails the test unless the server closes conn before the connection's deadline.
func wantClosed(t *testing.T, conn net.Conn) {
	t.Helper()
	_, err := io.Copy(io.Discard, conn)
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		t.Error("the connection is still open")
	}
}

func wait(t *testing.T, done <-chan struct{}) {
	t.Helper()
	select {
	case <-done:
	case <-time.After(10 * time.Second):
		t.Fatal("still waiting after 10 s")
	}
}
