package processor

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// queryApp returns an App whose queries can panic, fail, or hang until release is closed.
func queryApp(release chan struct{}) chain.App {
	app := chain.Ledger()
	app.Queries = chain.Queries{
		chain.OnQuery("height", func(r chain.Reader, _ struct{}) (any, error) { return r.Height(), nil }),
		chain.OnQuery("hang", func(chain.Reader, struct{}) (any, error) {
			<-release
			return "late", nil
		}),
		chain.OnQuery("panic", func(chain.Reader, struct{}) (any, error) { panic("as asked") }),
		chain.OnQuery("refuse", func(chain.Reader, struct{}) (any, error) { return nil, errors.New("no such pair") }),
	}
	return app
}

type lockedBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.String()
}

// TestQueriesDoNotHurtTheNode verifies that a failing query returns an error, that a panic is logged, and that the node
// keeps running. A hanging query must block nothing except its own query slot.
func TestQueriesDoNotHurtTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		release := make(chan struct{})
		app := queryApp(release)
		c := newCluster(t, 1, func(cfg *Config) {
			cfg.Apps, cfg.Logger = []chain.App{app}, zerolog.New(&log)
		})
		c.startAll()
		n := c.nodes[c.leader()]
		for path, want := range map[string]api.Code{
			"panic": api.CodeInternal, "refuse": api.CodeRejected,
			"other": api.CodeNotFound,
		} {
			_, _, err := n.QueryAt(t.Context(), path, nil, api.ReadAt{Local: true})
			if e, ok := errors.AsType[*api.Error](err); !ok || e.Code != want {
				t.Errorf("%s: %v", path, err)
			}
		}
		if !strings.Contains(log.String(), "query_test.go") {
			t.Errorf("the log does not show where the application panicked: %s", log.String())
		}
		for range max(1, runtime.GOMAXPROCS(0)-1) { // occupy all query slots
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			_, _, err := n.QueryAt(ctx, "hang", nil, api.ReadAt{Local: true})
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("hang: %v", err)
			}
			cancel()
		}
		if r, err := n.Submit(t.Context(), c.transfer(0, 0, pub(c.users[1]), "1")); err != nil || r.Height != 1 {
			t.Errorf("a transaction while queries hang: %+v %v", r, err)
		}
		close(release)
		if text, _, err := n.QueryAt(t.Context(), "height", nil, api.ReadAt{}); err != nil || string(text) != "1" {
			t.Errorf("after the hanging queries: %s %v", text, err)
		}
	})
}
