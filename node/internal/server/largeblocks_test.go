package server_test

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
)

func liveBytes() int {
	runtime.GC()
	runtime.GC() // the second one empties the pools of encoding/json
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// TestUnreadBlocksCostNothing verifies that clients that stop reading a large block hold neither the block in memory
// nor a read slot. When they resume, their responses must be complete, even though the block has long been evicted from
// the cache.
func TestUnreadBlocksCostNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const readers, size = 24, 512 << 10
	b := newBackend(readers)
	txs := []*block.Tx{block.SignTx(userKey, []byte(strings.Repeat("x", size)))}
	blocks := make([]*block.Block, readers+1)
	for h := range blocks {
		blocks[h] = block.New(block.Header{Height: block.Height(h)}, txs)
	}
	var loads atomic.Int32
	b.final = func(_ context.Context, h block.Height) (block.Final, error) {
		loads.Add(1)
		return block.Final{Block: blocks[h]}, nil
	}
	base := serve(t, b, func(c *server.Config) {
		small(c)
		c.Connections = 100
	})
	before := liveBytes()
	var slow []*http.Response
	for h := 1; h <= readers; h++ {
		conn := dial(t, base) // same address as wantServed; more readers than ConcurrentReads
		writeRaw(t, conn, "GET /v1/blocks/%d HTTP/1.1\r\nHost: localhost\r\n\r\n", h)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil) //nolint:bodyclose // read closes it
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("reader %d: %v, %v", h, resp, err)
		}
		slow = append(slow, resp)
	}
	// Until the sockets' buffers are full, the server still reloads blocks, and their garbage would count too.
	for deadline := time.Now().Add(10 * time.Second); ; {
		held := liveBytes() - before
		if held <= readers*size/2 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d readers of %d bytes hold %d bytes", readers, size, held)
		}
	}
	wantServed(t, base)
	for i, resp := range slow {
		got := read(t, resp).body
		loaded := loads.Load()
		if want := do(t, "GET", fmt.Sprintf("%s/v1/blocks/%d", base, i+1), "").body; got != want || len(got) < size {
			t.Fatalf("reader %d got %d bytes, a fast one %d, after %d loads", i+1, len(got), len(want), loaded)
		}
	}
}

func TestCachedBlockOfDeadForkIsRefused(t *testing.T) {
	b := newBackend(1)
	large := block.SignTx(userKey, []byte(strings.Repeat("x", 64<<10)))
	b.chain[1].Block = block.New(block.Header{Height: 1}, []*block.Tx{large})
	base := serve(t, b, nil)
	if a := do(t, "GET", base+"/v1/blocks/1", ""); a.status != http.StatusOK {
		t.Fatalf("before the fork: %d %s", a.status, a.body)
	}
	b.fork.Store(apierror.Unavailable("dead fork"))
	for _, path := range []string{"/v1/blocks/1", "/v1/blocks?from=1"} {
		wantError(t, path, do(t, "GET", base+path, ""), 503, "unavailable")
	}
}
