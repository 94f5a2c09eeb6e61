package driver

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/mtls"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// wiretap is a Network that records the connections that a node dials, and can delay or stall them.
type wiretap struct {
	netutil.System
	connectDelay atomic.Int64 // in nanoseconds
	attempts     atomic.Int64

	mu    sync.Mutex
	conns []*tappedConn
}

type tappedConn struct {
	net.Conn
	stalled atomic.Bool // discard all writes, as if the packets were lost
	aborted atomic.Bool

	mu             sync.Mutex
	sent, received bytes.Buffer
}

func (w *wiretap) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	delay := time.Duration(w.connectDelay.Load())
	w.attempts.Add(1)
	if !wait.Sleep(ctx, delay) {
		return nil, ctx.Err()
	}
	conn, err := w.System.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	tapped := &tappedConn{Conn: conn}
	w.conns = append(w.conns, tapped)
	return tapped, nil
}

// connsFor returns the connections that have offered proto. The ALPN name is not encrypted.
func (w *wiretap) connsFor(proto string) []*tappedConn {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.conns), func(c *tappedConn) bool {
		sent, _ := c.recording()
		return !bytes.Contains(sent, []byte(proto))
	})
}

func (c *tappedConn) recording() (sent, received []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return bytes.Clone(c.sent.Bytes()), bytes.Clone(c.received.Bytes())
}

func (c *tappedConn) Write(b []byte) (int, error) {
	if c.stalled.Load() {
		return len(b), nil
	}
	c.mu.Lock()
	c.sent.Write(b)
	c.mu.Unlock()
	return c.Conn.Write(b)
}

func (c *tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.received.Write(b[:n])
	return n, err
}

func (c *tappedConn) SetLinger(seconds int) error {
	c.aborted.Store(seconds == 0)
	return c.Conn.(*net.TCPConn).SetLinger(seconds)
}

// testTransport is a transport without a node. It has no configured peers, so it sends only what the test sends.
type testTransport struct {
	*gossip
	t        *testing.T
	addr     string
	tap      wiretap
	received chan core.Message
	revoked  atomic.Bool // with node keys, all keys of other nodes have been replaced
	stop     func() error
}

// openTransport opens a transport with node keys. Its election timeout is so long that no frame, ping or dial times out
// during a test. change may be nil.
func (g *gossipCluster) openTransport(id core.NodeID, change func(*Options)) *testTransport {
	g.t.Helper()
	tr := &testTransport{t: g.t, received: make(chan core.Message, 1024)}
	opt := Options{Config: g.config(id), Net: &tr.tap, NodeKey: testKey(id)}
	opt.Config.Peers, opt.Config.Timing.MinElection = nil, time.Hour
	opt.PeerKey = func(id core.NodeID) ed25519.PublicKey {
		if tr.revoked.Load() {
			return testPeerKey("successor")
		}
		return testPeerKey(id)
	}
	if change != nil {
		change(&opt)
	}
	var err error
	tr.gossip, err = openGossip(&opt.Config, &opt, func(m core.Message) { tr.received <- m }, &counters{},
		slog.New(slog.DiscardHandler))
	if err != nil {
		g.t.Fatal(err)
	}
	tr.addr, tr.stop = opt.Config.addr(), sync.OnceValue(tr.Close)
	g.t.Cleanup(func() {
		if err := tr.stop(); err != nil {
			g.t.Error(err)
		}
	})
	return tr
}

func heartbeat(from, to core.NodeID, seq uint64) core.Message {
	return core.Message{Type: core.MsgHB, Header: core.Header{From: from, To: to}, Seq: seq}
}

func (tr *testTransport) sendTo(to *testTransport, seq uint64) {
	tr.Send(to.id, to.addr, heartbeat(tr.id, to.id, seq))
}

func (tr *testTransport) receive() core.Message {
	tr.t.Helper()
	select {
	case m := <-tr.received:
		return m
	case <-time.After(testTimeout):
		tr.t.Fatalf("%s received no message", tr.id)
		return core.Message{}
	}
}

// connectTo opens the link to another transport, and waits for all of its connections.
func (tr *testTransport) connectTo(to *testTransport) *link {
	tr.t.Helper()
	l := tr.sender.useLink(endpoint{to.id, netip.MustParseAddrPort(to.addr)}, kindMessage)
	eventually(tr.t, "all connections are open", func() bool { return l.active.Load() == connsPerPeer })
	return l
}

// dialTCP opens a connection that is closed at the end of the test.
func dialTCP(t *testing.T, addr string) net.Conn {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// clientAs returns a TLS client that claims to be id, and accepts any server. If key is nil, it has no certificate.
func clientAs(t *testing.T, raw net.Conn, id core.NodeID, key ed25519.PrivateKey, proto string) *tls.Conn {
	t.Helper()
	var cert tls.Certificate
	if key != nil {
		var err error
		if cert, err = mtls.NewCertificate(string(id), key); err != nil {
			t.Fatal(err)
		}
	}
	return tls.Client(raw, tlsConfig(cert, proto, func(mtls.Credential) error { return nil }))
}

// ping sends frames followed by a ping, and reports whether the server responded instead of closing the connection.
// Either way, the server has processed the frames by the time ping returns.
func ping(t *testing.T, conn net.Conn, frames []byte) bool {
	t.Helper()
	_, _ = conn.Write(slices.Concat(frames, encodeFrame(kindPing, nil))) // if this fails, so does the read
	_, err := conn.Read(make([]byte, 1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal(err)
	}
	return err == nil
}

// awaitClose waits until the server has closed conn.
func awaitClose(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("the server did not close the connection")
	}
}
