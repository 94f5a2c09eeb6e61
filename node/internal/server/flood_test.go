package server_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/server"
)

// floodFrom is the address of the flooding clients. The other clients use 127.0.0.1.
const floodFrom = "127.0.0.2"

// flood opens n connections from floodFrom and sends request on each. It then waits for each response to start with
// want, which shows that the handler is running. The server may close a connection instead.
func flood(t *testing.T, base string, n int, request, want string) []net.Conn {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(floodFrom)}}
	var conns []net.Conn
	for range n {
		conn, err := d.DialContext(t.Context(), "tcp", strings.TrimPrefix(base, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		if err := conn.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
			t.Fatal(err)
		}
		// Use a small buffer, so that unread responses soon block the server.
		if err := conn.(*net.TCPConn).SetReadBuffer(4 << 10); err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
		if request == "" {
			continue
		}
		_, _ = io.WriteString(conn, request)
		got := make([]byte, len(want))
		if n, err := io.ReadFull(conn, got); err == nil && string(got) != want {
			t.Fatalf("answered %q", got[:n])
		}
	}
	return conns
}

// wantServed checks that a well-behaved client can submit a transaction, read, and subscribe to events.
func wantServed(t *testing.T, base string) {
	t.Helper()
	tx := requestOf(t, block.SignTx(userKey, []byte("{}")))
	if a := do(t, "POST", base+"/v1/transactions", tx); a.status != 200 {
		t.Errorf("transaction: %d %s", a.status, a.body)
	}
	for _, path := range []string{"/v1/blocks/latest", "/v1/blocks", "/v1/status", "/healthz", "/metrics"} {
		if a := do(t, "GET", base+path, ""); a.status != 200 || a.body == "" {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
	events := openEvents(t, base+"/v1/events", "")
	if got := events.chunk(); !strings.HasPrefix(got, "id: ") {
		t.Errorf("events begin with %q", got)
	}
}

// large returns a backend whose blocks have n bytes of payload.
func large(n int) *backend {
	b := newBackend(1)
	big := block.New(block.Header{Height: 1}, []*block.Tx{block.SignTx(userKey, []byte(strings.Repeat("x", n)))})
	b.final = func(context.Context, block.Height) (block.Final, error) { return block.Final{Block: big}, nil }
	return b
}

// floods returns the ways in which one client address could block others.
func floods() map[string]attack {
	const host = " HTTP/1.1\r\nHost: localhost\r\n"
	return map[string]attack{
		"connections that send nothing":    {40, "", "GET", "/healthz"},
		"connections between two requests": {40, "GET /healthz" + host + "\r\n", "GET", "/healthz"},
		"bodies that are announced and not sent": {
			20, "POST /v1/transactions" + host + "Expect: 100-continue\r\nContent-Length: 1000000\r\n\r\n", "POST",
			"/v1/transactions",
		},
		"event streams":            {20, "GET /v1/events" + host + "\r\n", "GET", "/v1/events"},
		"blocks that are not read": {40, "GET /v1/blocks/1" + host + "\r\n", "GET", "/v1/blocks/1"},
		"ranges that are not read": {40, "GET /v1/blocks" + host + "\r\n", "GET", "/v1/blocks"},
	}
}

// attack describes a flood of identical requests, and the method and path of another client's request that the flood
// could block.
type attack struct {
	connections  int
	request      string
	method, path string
}

func (a attack) begin(t *testing.T, base string) {
	t.Helper()
	flood(t, base, a.connections, a.request, "HTTP/1.1 ")
}

// small lowers the server's limits, so that a few clients are enough to reach them.
func small(c *server.Config) {
	c.Connections, c.ConcurrentSubmits, c.ConcurrentReads, c.EventStreams = 24, 8, 8, 8
	c.HeldBytes = 4 << 20
	c.HeaderTimeout, c.BodyTimeout, c.WriteTimeout, c.IdleTimeout = time.Minute, time.Minute, time.Minute, time.Minute
}

// TestFloodsDoNotBlockOthers verifies that none of the floods from one client address blocks other clients.
func TestFloodsDoNotBlockOthers(t *testing.T) {
	for name, attack := range floods() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			base := serve(t, large(1<<20), small)
			attack.begin(t, base)
			wantServed(t, base)
		})
	}
}

// TestEvictedRequestGetsResponse checks the response to a request that is evicted in favour of another client. If its
// body is still arriving, it receives 429. If its transaction is already pending, it receives 504, because the
// transaction may still become final.
func TestEvictedRequestGetsResponse(t *testing.T) {
	tx := requestOf(t, block.SignTx(userKey, []byte("{}")))
	waiting := fmt.Sprintf("POST /v1/transactions HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(tx),
		tx)
	const sending = "POST /v1/transactions HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\n" +
		"Content-Length: 100\r\n\r\n"
	for _, c := range []struct {
		request, begins string
		status          int
		code            api.Code
	}{
		{waiting, "", 504, api.CodeUnknownOutcome},
		{sending, "HTTP/1.1 100 Continue\r\n\r\n", 429, api.CodeOverloaded},
	} {
		b := newBackend(1)
		entered := make(chan struct{}, 3)
		b.submit = func(ctx context.Context, _ *block.Tx) (api.Receipt, error) {
			entered <- struct{}{}
			<-ctx.Done()
			return api.Receipt{}, ctx.Err()
		}
		base := serve(t, b, func(c *server.Config) { c.ConcurrentSubmits = 2 })
		first := flood(t, base, 1, c.request, c.begins)[0]
		if c.begins == "" {
			wait(t, entered)
		}
		flood(t, base, 1, waiting, "")
		wait(t, entered)
		writeRaw(t, dial(t, base), "%s", waiting) // from another client
		resp, err := http.ReadResponse(bufio.NewReader(first), nil)
		if err != nil {
			t.Fatal(err)
		}
		wantError(t, "gave way", read(t, resp), c.status, c.code)
		wantClosed(t, first)
		wait(t, entered)
	}
}

// TestSlowReadersUseLittleMemory verifies that clients that never read their responses tie up at most HeldBytes of
// memory.
func TestSlowReadersUseLittleMemory(t *testing.T) {
	for _, path := range []string{"/v1/blocks", "/v1/events?app=1&from=1"} {
		t.Run(path, func(t *testing.T) {
			b := large(1 << 20)
			b.events = map[block.Height]*block.Events{1: {Height: 1, List: []block.Event{
				{Type: "large", Fields: []byte(`{"text":"` + strings.Repeat("x", 1<<20) + `"}`)},
			}}}
			base := serve(t, b, func(c *server.Config) {
				small(c)
				c.Connections, c.ConcurrentReads, c.EventStreams = 200, 100, 100
			})
			flood(t, base, 50, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\n\r\n", "HTTP/1.1 ")
			held := heldBytes(t, base)
			for deadline := time.Now().Add(20 * time.Second); held < 1<<20 &&
				time.Now().Before(deadline); held = heldBytes(t, base) {
				time.Sleep(time.Millisecond)
			}
			if held < 1<<20 || held > 4<<20 {
				t.Errorf("%.0f bytes are held, want 1 to 4 MiB", held)
			}
			wantServed(t, base)
		})
	}
}

// heldBytes returns the value of the metric baton_api_held_bytes.
func heldBytes(t *testing.T, base string) (held float64) {
	t.Helper()
	for line := range strings.Lines(do(t, "GET", base+"/metrics", "").body) {
		if value, ok := strings.CutPrefix(line, "baton_api_held_bytes "); ok {
			if _, err := fmt.Sscan(value, &held); err != nil {
				t.Fatal(err)
			}
		}
	}
	return held
}

// TestHeadReadsNoRange verifies that a HEAD request for a range of blocks does not read the blocks.
func TestHeadReadsNoRange(t *testing.T) {
	b := newBackend(3)
	b.final = func(_ context.Context, h block.Height) (block.Final, error) {
		if h == 2 {
			return b.chain[h], nil
		}
		return block.Final{}, errors.New("read for nothing")
	}
	base := serve(t, b, nil)
	for path, want := range map[string]int{
		"/v1/blocks": 200, "/v1/blocks?limit=x": 400, "/v1/blocks/2": 200,
		"/v1/blocks/3": 500,
	} {
		a := do(t, "HEAD", base+path, "")
		if a.status != want || a.body != "" || a.header.Get("Content-Type") != "application/json" {
			t.Errorf("HEAD %s: %d %q %v", path, a.status, a.body, a.header)
		}
	}
}

// TestForeignHostsAreRefused verifies that a request to a loopback address is refused if it has a foreign Host header.
// Such a request may come from a web page that uses DNS rebinding.
func TestForeignHostsAreRefused(t *testing.T) {
	base := serve(t, newBackend(1), func(c *server.Config) { c.Hosts = []string{"node1.example.com"} })
	ask := func(host, path string) response {
		req, err := http.NewRequestWithContext(t.Context(), "GET", base+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		return send(t, req)
	}
	own, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	for _, host := range []string{
		own, own + ":7002", "", "localhost", "localhost:7002", "LOCALHOST.", "a.localhost:1", "127.0.0.1",
		"127.8.9.1:80", "[::1]:7002", "[::1]", "[::ffff:127.0.0.1]:1",
		"node1.example.com", "Node1.Example.com.:7002",
	} {
		if a := ask(host, "/v1/status"); a.status != 200 {
			t.Errorf("%q: %d %s", host, a.status, a.body)
		}
	}
	for _, host := range []string{
		"evil.example", "evil.example:7002", "localhost.evil.example",
		"127.0.0.1.evil.example", "10.0.0.1", "node2.example.com", "[2001:db8::1]:7002",
	} {
		for _, path := range []string{"/v1/status", "/", "/healthz", "/metrics", "/nothing"} {
			wantError(t, host+path, ask(host, path), 421, api.CodeWrongHost)
		}
	}
	// HTTP/1.0 clients may send no host name.
	conn := dial(t, base)
	writeRaw(t, conn, "GET /healthz HTTP/1.0\r\n\r\n")
	if got, err := io.ReadAll(conn); err != nil || !strings.HasPrefix(string(got), "HTTP/1.0 200") {
		t.Errorf("without a host: %s %v", got, err)
	}
}
