package sqlindex

import (
	"io"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/test/indextest"
)

// A session that was opened on a read-only standby stays read-only. The index must recover once the database accepts
// writes again.
func TestFailoverThroughStandby(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, indextest.NeedPostgres(t))
	w.exec(`ALTER ROLE baton SET default_transaction_read_only = on`)
	x := w.start("indexer")
	w.payOften(1)
	w.awaitProblem(x, api.ReasonIndex, "read-only transaction")
	w.exec(`BEGIN READ WRITE; ALTER ROLE baton RESET default_transaction_read_only; COMMIT`)
	w.audit()
}

// gate is a connection that forwards data until the next failover.
type gate struct {
	net.Conn
	failovers *atomic.Int32
	before    int32
}

func (g gate) Write(p []byte) (int, error) {
	if g.failovers.Load() > g.before {
		return len(p), nil
	}
	return g.Conn.Write(p)
}

// The index recovers from a failover after which existing connections stop responding, while new connections work.
func TestFailoverWithSilentConnections(t *testing.T) {
	long(t)
	t.Parallel()
	w := newEnv(t, indextest.NeedPostgres(t))
	location, err := url.Parse(w.db)
	w.must(err)
	proxy, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	w.must(err)
	defer proxy.Close() //nolint:errcheck // the test is over
	var failovers atomic.Int32
	pass := func(to io.WriteCloser, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for in, err := proxy.Accept(); err == nil; in, err = proxy.Accept() {
			if out, err := new(net.Dialer).DialContext(t.Context(), "tcp", location.Host); err == nil {
				go pass(gate{out, &failovers, failovers.Load()}, in)
				go pass(in, out)
			}
		}
	}()
	x := w.start("indexer", func(x *indexer) {
		x.index.Database = strings.Replace(w.db, location.Host, proxy.Addr().String(), 1)
	})
	w.payOften(1)
	w.caughtUp()
	failovers.Add(1)
	started := time.Now()
	w.payOften(1)
	w.audit()
	w.awaitHealth(x)
	if took := time.Since(started); took > statementTimeout/2 {
		t.Errorf("the index stalled for %v", took)
	}
}
