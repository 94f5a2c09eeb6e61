package server_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
)

type eventReader struct {
	t    *testing.T
	body io.ReadCloser
	r    *bufio.Reader
}

// openEvents opens a stream and waits until the server has subscribed.
func openEvents(t *testing.T, url, lastID string) *eventReader {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	t.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, "GET", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if lastID != "" {
		req.Header.Set("Last-Event-ID", lastID)
	}
	tr := &http.Transport{DisableKeepAlives: true}
	resp, err := tr.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "text/event-stream" {
		data, err := io.ReadAll(resp.Body)
		t.Fatalf("%d %s %v", resp.StatusCode, data, err)
	}
	return &eventReader{t, resp.Body, bufio.NewReader(resp.Body)}
}

// chunk reads one server-sent event, which is all lines up to the next blank line.
func (r *eventReader) chunk() string {
	r.t.Helper()
	var sb strings.Builder
	for {
		line, err := r.r.ReadString('\n')
		if err != nil {
			r.t.Fatalf("after %q: %v", sb.String(), err)
		}
		if line == "\n" {
			return sb.String()
		}
		sb.WriteString(line)
	}
}

func (r *eventReader) wantBlock(f block.Final) {
	r.t.Helper()
	data, err := json.Marshal(api.NewBlockEvent(f.Block))
	if err != nil {
		r.t.Fatal(err)
	}
	want := fmt.Sprintf("id: %s\nevent: block\ndata: %s\n", idOf(f), data)
	if got := r.chunk(); got != want {
		r.t.Errorf("got %q, want %q", got, want)
	}
}

func idOf(f block.Final) string { return fmt.Sprintf("%d-%s", f.Block.Header.Height, f.Block.Hash()) }

func blockEvent(f block.Final) api.Event { return api.Event{Block: api.NewBlockEvent(f.Block)} }

func TestEvents(t *testing.T) {
	b := newBackend(3)
	base := serve(t, b, nil)
	r := openEvents(t, base+"/v1/events", "")
	if got := r.chunk(); got != "id: "+idOf(b.chain[3])+"\nretry: 1000\n" {
		t.Errorf("begins with %q", got)
	}
	wait(t, b.subscribed)
	b.publish(blockEvent(b.chain[2])) // old: not sent again
	b.publish(blockEvent(b.grow()))
	r.wantBlock(b.chain[4])
	b.publish(api.Event{Leader: &api.LeaderEvent{Leader: "node2", Term: 4}})
	b.publish(api.Event{TxFailed: &api.TxFailedEvent{
		Hash: block.Hash{1}, Code: api.CodeRejected,
		Message: "no\nmoney",
	}})
	b.publish(api.Event{Member: &api.MemberEvent{ID: "node3", Change: "demoted", Alive: true, ConfigVersion: 2}})
	for _, want := range []string{
		"event: leader\ndata: {\"leader\":\"node2\",\"term\":4}\n",
		fmt.Sprintf("event: tx_failed\ndata: {\"hash\":\"%s\",\"code\":\"rejected\",\"message\":\"no\\nmoney\"}\n",
			block.Hash{1}),
		"event: member\ndata: " +
			"{\"id\":\"node3\",\"change\":\"demoted\",\"voter\":false,\"alive\":true,\"config_version\":2}\n",
	} {
		if got := r.chunk(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	// Blocks that the subscription skipped are read from the chain.
	b.grow()
	b.grow()
	b.publish(blockEvent(b.grow()))
	for h := 5; h <= 7; h++ {
		r.wantBlock(b.chain[h])
	}
	// The stream ends when the backend closes the subscription.
	close(b.subs[0].events)
	if rest, err := io.ReadAll(r.r); err != nil || len(rest) > 0 {
		t.Errorf("%q %v", rest, err)
	}
}

func TestEventsResume(t *testing.T) {
	b := newBackend(6)
	base := serve(t, b, nil)
	r := openEvents(t, base+"/v1/events?from=1", idOf(b.chain[4])) // like a reconnecting EventSource
	wait(t, b.subscribed)
	r.chunk()
	r.wantBlock(b.chain[5])
	r.wantBlock(b.chain[6])
	r = openEvents(t, base+"/v1/events?from=1", "")
	wait(t, b.subscribed)
	if got := r.chunk(); !strings.HasPrefix(got, "id: "+idOf(b.chain[0])+"\n") {
		t.Errorf("begins with %q", got)
	}
	for h := 1; h <= 6; h++ {
		r.wantBlock(b.chain[h])
	}
	// A reader that starts at a future height has no position yet, and receives no earlier block.
	r = openEvents(t, base+"/v1/events?from=9", "")
	if got := r.chunk(); got != "retry: 1000\n" {
		t.Errorf("begins with %q", got)
	}
	wait(t, b.subscribed)
	var grown []block.Final
	for range 3 {
		grown = append(grown, b.grow())
	}
	b.mu.Lock()
	third := b.subs[2]
	b.mu.Unlock()
	for _, f := range grown {
		third.events <- blockEvent(f)
	}
	r.wantBlock(b.chain[9])
	for _, bad := range []string{
		"from=x", "from=0", "from=-1", "after=4", "after=4-ab", "after=99-" + block.Hash{}.String(),
		"from=5&after=" + idOf(b.chain[4]),
	} {
		wantError(t, bad, do(t, "GET", base+"/v1/events?"+bad, ""), 400, "malformed")
	}
}

func TestEventsCheckThePosition(t *testing.T) {
	const tip = 6
	longer := newBackend(tip + 2).chain
	lost := func(h int) string { return fmt.Sprintf("%d-%s", h, block.Hash{1}) }
	for name, test := range map[string]struct {
		after    string
		noLeader bool
		status   int
		code     api.Code
	}{
		"a replaced block":                  {lost(4), false, 410, api.CodeChainReplaced},
		"a replaced tip":                    {lost(tip), false, 410, api.CodeChainReplaced},
		"a lost block above the tip":        {lost(20), false, 410, api.CodeChainReplaced},
		"another genesis":                   {lost(0), false, 410, api.CodeChainReplaced},
		"this node may be on the old chain": {lost(4), true, 503, api.CodeNoLeader},
		"this node may be behind":           {idOf(longer[tip+2]), true, 503, api.CodeNoLeader},
		"this node catches up":              {after: idOf(longer[tip+2]), status: 200},
		"a known block requires no leader":  {after: idOf(longer[4]), noLeader: true, status: 200},
	} {
		b := newBackend(tip)
		b.catchUp = func() error {
			if test.noLeader {
				return apierror.NoLeader(0)
			}
			b.grow()
			b.grow()
			return nil
		}
		url := serve(t, b, nil) + "/v1/events?after=" + test.after
		if test.status != 200 {
			wantError(t, name, do(t, "GET", url, ""), test.status, test.code)
		} else if got := openEvents(t, url, "").chunk(); got != "id: "+test.after+"\nretry: 1000\n" {
			t.Errorf("%s: begins with %q", name, got)
		}
	}
}

// The status page must still get its stream from a node that refuses to serve blocks.
func TestClusterEventsNeedNoBlock(t *testing.T) {
	b := newBackend(3)
	b.final = func(context.Context, block.Height) (block.Final, error) {
		return block.Final{}, apierror.Unavailable("halted")
	}
	r := openEvents(t, serve(t, b, nil)+"/v1/events?cluster=1", "")
	if got := r.chunk(); !strings.Contains(got, idOf(b.chain[3])) {
		t.Errorf("begins with %q", got)
	}
}

func TestEventsGiveNoPositionOnADeadFork(t *testing.T) {
	b := newBackend(3)
	b.fork.Store(apierror.Unavailable("another history"))
	url := serve(t, b, nil) + "/v1/events"
	if got := openEvents(t, url+"?cluster=1", "").chunk(); got != "retry: 1000\n" {
		t.Fatalf("the cluster stream begins with %q", got)
	}
	for _, query := range []string{"", "?app=1"} {
		wantError(t, query, do(t, "GET", url+query, ""), 503, api.CodeUnavailable)
	}
}

// TestEventsEndAtABlockOfAnotherChain verifies that a stream ends if the next block does not link to the previous one.
// A node can install a snapshot of a different chain while a stream is open.
func TestEventsEndAtABlockOfAnotherChain(t *testing.T) {
	for _, query := range []string{"", "?type=rare"} {
		b := newBackend(3)
		r := openEvents(t, serve(t, b, func(c *server.Config) { c.Heartbeat = time.Hour })+"/v1/events"+query, "")
		r.chunk()
		wait(t, b.subscribed)
		other := block.Final{Block: block.New(block.Header{Height: 4, Parent: block.Hash{1}}, nil)}
		b.mu.Lock()
		b.chain = append(b.chain, other)
		b.mu.Unlock()
		b.publish(blockEvent(other))
		if rest, err := io.ReadAll(r.r); err != nil || len(rest) > 0 {
			t.Errorf("%q: %q %v", query, rest, err)
		}
	}
}

func TestEventsHeartbeatAndLimit(t *testing.T) {
	b := newBackend(0)
	base := serve(t, b, func(c *server.Config) {
		c.Heartbeat = 60 * time.Millisecond
		c.EventStreams = 1
		// These timeouts are shorter than the stream, and must not end it.
		c.HeaderTimeout, c.BodyTimeout, c.WriteTimeout = 400*time.Millisecond, 400*time.Millisecond,
			400*time.Millisecond
	})
	r := openEvents(t, base+"/v1/events", "")
	r.chunk()
	for range 10 {
		if got := r.chunk(); !strings.HasPrefix(got, ":") {
			t.Errorf("got %q", got)
		}
	}
	wantError(t, "second stream", do(t, "GET", base+"/v1/events", ""), 429, "overloaded")
	_ = r.body.Close()
	for { // retry until the slot is free again
		req, err := http.NewRequestWithContext(t.Context(), "GET", base+"/v1/events", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode == 200 {
			return
		}
	}
}

// TestEventsEndWhileNotReady verifies that a node that is not ready sends the blocks that it has and then ends the
// stream. A subscriber to the cluster status stays connected.
func TestEventsEndWhileNotReady(t *testing.T) {
	b := newBackend(2)
	b.ready = errors.New("no contact with a leader")
	base := serve(t, b, func(c *server.Config) { c.Heartbeat = 10 * time.Millisecond })
	if a := do(t, "GET", base+"/v1/events?from=1", ""); a.status != 200 || strings.Count(a.body, "event: block") != 2 {
		t.Errorf("got %d %q", a.status, a.body)
	}
	watcher := openEvents(t, base+"/v1/events?cluster=1", "")
	for heartbeats := 0; heartbeats < 5; {
		if strings.HasPrefix(watcher.chunk(), ":") {
			heartbeats++
		}
	}
}

// TestEventsSlowReader verifies that a subscriber that stops reading is disconnected once all buffers are full.
func TestEventsSlowReader(t *testing.T) {
	b := newBackend(0)
	base := serve(t, b, func(c *server.Config) { c.WriteTimeout = 100 * time.Millisecond })
	conn := dial(t, base)
	writeRaw(t, conn, "GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n")
	wait(t, b.subscribed)
	e := api.Event{TxFailed: &api.TxFailedEvent{Message: strings.Repeat("x", 1<<20)}}
	for range 1000 {
		select {
		case b.subs[0].events <- e:
		case <-b.subs[0].ctx.Done():
			wantClosed(t, conn)
			return
		}
	}
	t.Fatal("1000 MiB were sent to a reader that reads nothing")
}
