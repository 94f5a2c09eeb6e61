package server_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/server"
)

func accountNumbered(i int) string { return fmt.Sprintf("%064x", i+1) }

// nextEvent returns the next chunk that is not a heartbeat.
func (r *eventReader) nextEvent() string {
	r.t.Helper()
	for {
		if text := r.chunk(); !strings.HasPrefix(text, ": still here") {
			return text
		}
	}
}

// A new block is read once, and again only by the streams that it concerns. The others still learn their position.
func TestBlocksWakeOnlyTheirStreams(t *testing.T) {
	const streams, blocks = 20, 30
	b := newBackend(1)
	b.events = map[block.Height]*block.Events{}
	first := block.Height(len(b.chain))
	for h := first; h < first+blocks; h++ {
		paid := json.RawMessage(`{"to":"` + accountNumbered(streams) + `"}`)
		if h == first+3 || h == first+7 {
			paid = json.RawMessage(`{"to":"` + accountNumbered(0) + `"}`)
		}
		b.events[h] = &block.Events{Height: h, List: []block.Event{{Type: "paid", Fields: paid}}}
	}
	base := serve(t, b, func(c *server.Config) { c.Heartbeat = 20 * time.Millisecond })
	queries := []string{"type=rare", "type=rare&account=" + accountNumbered(0)}
	for i := range streams {
		queries = append(queries, "account="+accountNumbered(i))
	}
	var readers []*eventReader
	for _, query := range queries {
		r := openEvents(t, base+"/v1/events?"+query, "")
		r.chunk()
		r.chunk() // a heartbeat shows that the stream has caught up
		readers = append(readers, r)
	}
	wait(t, b.subscribed)
	b.reads.Store(0)
	var last block.Final
	for range blocks {
		last = b.grow()
		b.publish(blockEvent(last))
	}
	concerned := readers[2]
	for _, h := range []block.Height{first + 3, first + 7} {
		if got, want := concerned.nextEvent(), "id: "+idOf(b.chain[h])+"\nevent: app\n"; !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	for i, r := range readers {
		for text := ""; !strings.Contains(text, idOf(last)); {
			if text = r.chunk(); !strings.HasPrefix(text, ": still here") {
				t.Fatalf("%s: got %q, want only heartbeats", queries[i], text)
			}
		}
	}
	// If both matches are waiting, the stream also reads the three blocks between them.
	if got, most := b.reads.Load(), int64(blocks+5); got > most {
		t.Errorf("%d streams caused %d reads of %d blocks, want at most %d", len(readers), got, blocks, most)
	}
}

// Replaying headers reads no block with its events, and tells proxies not to compress the stream.
func TestHeaderReplay(t *testing.T) {
	b := newBackend(20)
	base := serve(t, b, nil)
	r := openEvents(t, base+"/v1/events?from=1", "")
	r.chunk()
	for _, f := range b.chain[1:] {
		r.wantBlock(f)
	}
	if got := b.reads.Load(); got > 1 { // the start position takes one
		t.Errorf("the replay read %d whole blocks", got)
	}
	if got := do(t, "HEAD", base+"/v1/events", "").header.Get("Cache-Control"); !strings.Contains(got, "no-transform") {
		t.Errorf("Cache-Control is %q", got)
	}
}
