package client_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// script is a fake node that serves prepared streams. For each request, it records the height in Last-Event-ID, or the
// query if that header is missing.
type script struct {
	mu      sync.Mutex
	streams []string
	resumed []string
	hold    bool // keep the last stream open and idle for all later readers
}

func (s *script) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	start := r.URL.RawQuery
	var after api.StreamPosition
	if after.UnmarshalText([]byte(r.Header.Get("Last-Event-ID"))) == nil && after == positionAt(int(after.Height)) {
		start = fmt.Sprint(after.Height)
	}
	s.resumed = append(s.resumed, start)
	var text string
	more := len(s.streams) > 0
	hold := s.hold && len(s.streams) == 1
	if more {
		text = s.streams[0]
	}
	if more && !hold {
		s.streams = s.streams[1:]
	}
	s.mu.Unlock()
	if !more {
		refuse(503, api.CodeUnavailable)(w, r)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	_, _ = fmt.Fprint(w, text)
	w.(http.Flusher).Flush()
	if hold {
		<-r.Context().Done()
	}
	panic(http.ErrAbortHandler) // the connection breaks
}

func positionAt(h int) api.StreamPosition {
	return api.StreamPosition{Height: client.Height(h), Hash: block.Hash{1, byte(h), byte(h >> 8)}}
}

func idLine(h int) string { return "id: " + positionAt(h).String() + "\n" }

func blocks(heights ...int) string {
	var sb strings.Builder
	for _, h := range heights {
		fmt.Fprintf(&sb, "%sevent: block\ndata: {\"height\":%d,\"hash\":\"%s\"}\n\n", idLine(h), h, positionAt(h).Hash)
	}
	return sb.String()
}

// collect reads n events and returns a summary of them.
func collect(t *testing.T, c *client.Client, from uint64, n int) string {
	t.Helper()
	var got []string
	for e, err := range c.Events(within(t, 10*time.Second), client.Height(from)) {
		if err != nil {
			t.Fatal(err)
		}
		switch {
		case e.Block != nil:
			got = append(got, fmt.Sprint(e.Block.Height))
		case e.Leader != nil:
			got = append(got, "leader "+e.Leader.Leader)
		default:
			got = append(got, string(e.Type()))
		}
		if len(got) == n {
			break
		}
	}
	return strings.Join(got, ", ")
}

func TestEvents(t *testing.T) {
	s := &script{streams: []string{
		idLine(4) + "retry: 1000\n\n" + blocks(5) +
			": still here\n\nevent: leader\ndata: {\"leader\":\"node2\",\ndata: \"term\":4}\n\n" +
			"event: newer\ndata: {}\n\n" + blocks(6) +
			"event: leader\ndata: {\"leader\":\"cut off", // incomplete event: no blank line follows
		blocks(6, 7), // repeats a block
		blocks(9),    // a gap: the client leaves this node
		blocks(8, 9), //
		"event: block\n" + "data: broken\n\n",
		blocks(10),
	}}
	a, b := newNode(t, s.ServeHTTP), newNode(t, s.ServeHTTP)
	c := newClient(t, nil, a.url, deadURL(t), b.url)
	if got := collect(t, c, 0, 7); got != "5, leader node2, 6, 7, 8, 9, 10" {
		t.Errorf("got %s", got)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Join(s.resumed, ","); got != ",6,7,7,9,9" {
		t.Errorf("resumed at %s", got)
	}
	if a.asked.Load() == 0 || b.asked.Load() == 0 {
		t.Error("one node did not take over from the other")
	}
}

// A stream that breaks before its first event resumes from its starting position.
func TestEventsResumeBeforeFirst(t *testing.T) {
	s := &script{streams: []string{idLine(4) + "retry: 1000\n\n", blocks(5)}}
	if got := collect(t, newClient(t, nil, newNode(t, s.ServeHTTP).url), 0, 1); got != "5" {
		t.Errorf("got %s", got)
	}
	if s.resumed[1] != "4" {
		t.Errorf("resumed at %q", s.resumed)
	}
}

func TestEventsFrom(t *testing.T) {
	s := &script{streams: []string{blocks(1, 2)}}
	if got := collect(t, newClient(t, nil, newNode(t, s.ServeHTTP).url), 1, 2); got != "1, 2" {
		t.Errorf("got %s", got)
	}
	if s.resumed[0] != "from=1" {
		t.Errorf("resumed at %q", s.resumed)
	}
}

// The client fails over from an unresponsive node, whether or not the node has opened the stream.
func TestEventsSilence(t *testing.T) {
	s := &script{streams: []string{blocks(1)}, hold: true}
	healthy := &script{streams: []string{blocks(2)}, hold: true}
	c := newClient(t, func(o *client.Options) { o.StreamIdleTimeout = 300 * time.Millisecond },
		newNode(t, s.ServeHTTP).url, newNode(t, hang).url, newNode(t, healthy.ServeHTTP).url)
	if got := collect(t, c, 1, 2); got != "1, 2" {
		t.Errorf("got %s", got)
	}
}

func TestEventsEnd(t *testing.T) {
	n := newNode(t, refuse(400, api.CodeMalformed))
	seen := 0
	for _, err := range newClient(t, nil, n.url).Events(within(t, 10*time.Second), 0) {
		seen++
		if !client.IsCode(err, api.CodeMalformed) {
			t.Errorf("got %v", err)
		}
	}
	if seen != 1 {
		t.Errorf("%d errors", seen)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	for _, err := range newClient(t, nil, newNode(t, hang).url, deadURL(t)).Events(ctx, 0) {
		t.Errorf("got %v", err)
	}
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		t.Error("ended before the context did")
	}
}

func appEvent(height int) string {
	data := `{"height":%d,"block_hash":"%s","events":[{"type":"sold","fields":{}}]}`
	return idLine(height) + "event: app\ndata: " + fmt.Sprintf(data, height, positionAt(height).Hash) + "\n\n"
}

// An application event stream skips blocks without events. It resumes after the last position that the node sent, even
// if that block had no events.
func TestAppEvents(t *testing.T) {
	s := &script{streams: []string{
		idLine(4) + "retry: 1000\n\n" + appEvent(7) + ": still here\n" + idLine(9) + "\n",
		appEvent(7) + appEvent(12), // repeats a block
	}}
	c := newClient(t, nil, newNode(t, s.ServeHTTP).url)
	var got []client.Height
	for e, err := range c.AppEvents(within(t, 10*time.Second), 0, client.AppFilter{Types: []string{"sold"}}) {
		if err != nil {
			t.Fatal(err)
		}
		if got = append(got, e.Height); len(got) == 2 {
			break
		}
	}
	if fmt.Sprint(got) != "[7 12]" || strings.Join(s.resumed, ",") != "app=1&type=sold,9" {
		t.Errorf("blocks %v, resumed at %v", got, s.resumed)
	}
}

// The application learns of each interruption and of its end.
func TestStreamObserver(t *testing.T) {
	silent := &script{streams: []string{blocks(1)}, hold: true}
	healthy := &script{streams: []string{blocks(2)}, hold: true}
	c := newClient(t, func(o *client.Options) { o.StreamIdleTimeout = 300 * time.Millisecond },
		newNode(t, silent.ServeHTTP).url, newNode(t, healthy.ServeHTTP).url)
	var seen []string
	ctx := client.WithStreamObserver(t.Context(), func(err error) { seen = append(seen, fmt.Sprint(err)) })
	for e, err := range c.Events(ctx, 1) {
		if err != nil || e.Block.Height == 2 {
			break
		}
	}
	if len(seen) < 3 || !strings.Contains(seen[1], "the stream is silent") || seen[len(seen)-1] != "<nil>" {
		t.Errorf("the observer got %q, want nil, the silence and nil", seen)
	}
}
