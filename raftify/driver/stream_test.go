package driver

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

// connect connects two nodes in memory. The connection has a deadline, in case either side hangs.
func connect(t *testing.T, from, to *peerSessions, kind byte) (caller, callee *stream, err error) {
	t.Helper()
	near, far := net.Pipe()
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	for _, c := range []net.Conn{near, far} {
		if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
			t.Fatal(err)
		}
	}
	done := make(chan error, 1)
	go func() {
		var err error
		if caller, err = from.connect(near, kind); err != nil {
			_ = near.Close()
		}
		done <- err
	}()
	callee, got, err := to.accept(far)
	if err != nil {
		_ = far.Close()
	} else if got != kind {
		t.Errorf("kind %d, was called with %d", got, kind)
	}
	return caller, callee, errors.Join(err, <-done)
}

func TestStream(t *testing.T) {
	const old, next = "0123456789abcdef", "ABCDEFGHIJKLMNOP"
	for name, p := range map[string][2]*peerSessions{
		"node keys":   {keyedSessions(t, "a", testPeerKey), keyedSessions(t, "b", testPeerKey)},
		"gossip key":  {gossipSessions(t, "a", old), gossipSessions(t, "b", old)},
		"another one": {gossipSessions(t, "a", old), gossipSessions(t, "b", next, old)},
	} {
		t.Run(name, func(t *testing.T) {
			a, b, err := connect(t, p[0], p[1], kindGossip)
			if err != nil {
				t.Fatal(err)
			}
			if a.peer != "b" || b.peer != "a" {
				t.Errorf("%s and %s are connected", a.peer, b.peer)
			}
			long := strings.Repeat("0123456789", maxRecordBytes/8) // longer than a record
			for _, way := range [][2]*stream{{a, b}, {b, a}, {a, b}} {
				go func() { _, _ = io.Copy(way[0], strings.NewReader(long)) }()
				got := make([]byte, len(long))
				if _, err := io.ReadFull(way[1], got); err != nil || string(got) != long {
					t.Fatalf("other bytes arrived: %v", err)
				}
			}
			_ = a.Close()
			if _, err := b.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("at the end: %v", err)
			}
		})
	}
}

// Once a key is revoked, a stream that was opened with it delivers nothing more.
func TestStreamEndsWithItsKey(t *testing.T) {
	var removed atomic.Bool
	callee := keyedSessions(t, "b", func(id core.NodeID) ed25519.PublicKey {
		if removed.Load() {
			return nil
		}
		return testPeerKey(id)
	})
	a, b, err := connect(t, keyedSessions(t, "a", testPeerKey), callee, kindMessage)
	if err != nil {
		t.Fatal(err)
	}
	for _, withdrawn := range []bool{false, true} {
		removed.Store(withdrawn)
		written := make(chan error, 1)
		go func() { written <- a.writeRecord([]byte("message")) }()
		if got, err := b.readRecord(b.Conn); (err != nil) != withdrawn || <-written != nil {
			t.Errorf("withdrawn %v: %q, %v", withdrawn, got, err)
		}
	}
}

func TestForeignStream(t *testing.T) {
	b := keyedSessions(t, "b", testPeerKey)
	attacker, err := newKeyDeriver("a", nil, testKey("c"), testPeerKey)
	if err != nil {
		t.Fatal(err)
	}
	for name, p := range map[string]*peerSessions{
		"a node's key, another's name": newPeerSessions(attacker),
		"the gossip key":               gossipSessions(t, "a", "0123456789abcdef"),
		"itself":                       keyedSessions(t, "b", testPeerKey),
		"no kind":                      nil,
	} {
		kind := kindMessage
		if p == nil {
			p, kind = keyedSessions(t, "a", testPeerKey), kindChallenge
		}
		if _, s, err := connect(t, p, b, kind); err == nil || s != nil {
			t.Errorf("%s was accepted (%v)", name, err)
		}
	}
}

// The first record has a fixed length, so an unauthenticated caller cannot make the node allocate a large buffer.
func TestFirstRecordHasOneLength(t *testing.T) {
	b := keyedSessions(t, "b", testPeerKey)
	caller, callee := net.Pipe()
	defer caller.Close() //nolint:errcheck // of a test
	go func() {
		hello := append(append([]byte(streamPrefix), kindMessage), keyedSessions(t, "a", testPeerKey).greeting()...)
		_, _ = caller.Write(hello)
		_, _, _ = readGreeting(caller)
		_, _ = caller.Write(binary.BigEndian.AppendUint32(make([]byte, 0, 20), maxRecordBytes)[:20])
	}()
	if _, _, err := b.accept(callee); !errors.Is(err, errMalformed) || !strings.Contains(err.Error(), "first record") {
		t.Errorf("a first record of %d bytes: %v", maxRecordBytes, err)
	}
}

// recorder records what is written to a connection.
type recorder struct {
	net.Conn
	wrote bytes.Buffer
}

func (r *recorder) Write(b []byte) (int, error) {
	r.wrote.Write(b)
	return r.Conn.Write(b)
}

// Replaying a complete recording of a node's connection does not authenticate the attacker.
func TestReplayedStreamIsRejected(t *testing.T) {
	a, b := keyedSessions(t, "a", testPeerKey), keyedSessions(t, "b", testPeerKey)
	near, far := net.Pipe()
	recorded := &recorder{Conn: near}
	go func() {
		if s, err := a.connect(recorded, kindMessage); err == nil {
			_ = s.writeRecord([]byte("a vote"))
		}
	}()
	s, _, err := b.accept(far)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := s.readRecord(far); err != nil || string(got) != "a vote" {
		t.Fatalf("%q, %v", got, err)
	}
	near, far = net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, near) }()
	go func() { _, _ = near.Write(recorded.wrote.Bytes()) }()
	if _, _, err := b.accept(far); !errors.Is(err, errMalformed) {
		t.Errorf("the recording was accepted: %v", err)
	}
	_, _ = near.Close(), far.Close()
}

// scriptedConn is a connection that reads prepared input from r.
type scriptedConn struct {
	net.Conn
	r io.Reader
}

func (s scriptedConn) Read(b []byte) (int, error)  { return s.r.Read(b) }
func (s scriptedConn) Write(b []byte) (int, error) { return len(b), nil }

// FuzzStream sends arbitrary bytes to a node as a new connection. The node must reject the connection after reading
// only a few bytes.
func FuzzStream(f *testing.F) {
	p := keyedSessions(f, "b", testPeerKey)
	f.Add([]byte(streamPrefix))
	f.Add(append(append([]byte(streamPrefix), kindMessage),
		append(make([]byte, 16), "\x01a\x00\x00\x00\x10................"...)...))
	f.Fuzz(func(t *testing.T, in []byte) {
		r := bytes.NewReader(in)
		if _, _, err := p.accept(scriptedConn{r: r}); err == nil {
			t.Errorf("%x was accepted", in)
		}
		if n := len(in) - r.Len(); n > len(streamPrefix)+1+greetingBytes+maxIDBytes+4+16 {
			t.Errorf("%d bytes of an unauthenticated connection were read", n)
		}
		s, err := p.newStream(scriptedConn{r: bytes.NewReader(in)}, "a", make(secret, 32), make(secret, 32), nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		if b, err := io.ReadAll(s); err == nil && len(b) > 0 {
			t.Errorf("%x was accepted as a record", in)
		}
	})
}

// fakeConn is a fake incoming connection from a given address. It records whether it was closed.
type fakeConn struct {
	net.Conn
	from   string
	closed bool
}

func (v *fakeConn) RemoteAddr() net.Addr { a, _ := net.ResolveTCPAddr("tcp", v.from); return a }
func (v *fakeConn) Close() error         { v.closed = true; return nil }

// If there are too many unauthenticated connections, the node closes the oldest connection of the address that has the
// most. Other addresses are not affected.
func TestUnauthenticatedConnectionsAreBounded(t *testing.T) {
	var v incomingConns
	enter := func(from string) *fakeConn {
		c := &fakeConn{from: from}
		v.add(c)
		return c
	}
	honest := enter("192.0.2.1:5")
	member := &fakeConn{from: "[2001:db8::1]:5"}
	v.markAuthenticated(v.add(member))
	var flood []*fakeConn
	for range 3 * maxUnauthenticated {
		flood = append(flood, enter("[2001:db8::2]:5"), enter("[2001:db8::3]:6")) // both in the same network
	}
	late := enter("192.0.2.2:5")
	open := 0
	for i, c := range flood {
		if !c.closed {
			open++
		} else if i > 0 && !flood[i-1].closed {
			t.Errorf("connection %d was closed before an older one", i)
		}
	}
	if open != maxUnauthenticated-2 || honest.closed || member.closed || late.closed {
		t.Errorf("%d connections of the flood are open; closed: honest %v, member %v, late %v", open, honest.closed,
			member.closed, late.closed)
	}
	v.close()
	if after := enter("192.0.2.3:5"); !honest.closed || !member.closed || !after.closed {
		t.Error("open after the end")
	}
}

// A long message does not wait for the previous one to be delivered. Otherwise long heartbeats would queue up whenever
// two round trips take longer than the heartbeat interval.
func TestLongMessagesOverlap(t *testing.T) {
	a, b := keyedSessions(t, "a", testPeerKey), keyedSessions(t, "b", testPeerKey)
	l, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // closed below
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close() //nolint:errcheck // a test's
	ctx, cancel := context.WithCancel(t.Context())
	g := &gossip{
		ctx: ctx, count: &counters{},
		sockets: &gossipTransport{network: netutil.System{}, sessions: a}, large: map[core.NodeID]chan outgoingPacket{},
	}
	defer g.wg.Wait()
	defer cancel()
	for range 5 { // a slow machine may exceed the deadline of a connection
		var conns [2]net.Conn
		for range conns {
			to := netip.MustParseAddrPort(l.Addr().String())
			g.enqueue(g.streamQueue("b"), outgoingPacket{to: "b", ap: to, b: []byte("long")})
		}
		for i := range conns {
			if conns[i], err = l.Accept(); err != nil {
				t.Fatal(err)
			}
		}
		arrived := 0
		for _, conn := range conns { // both connections are open
			if s, _, err := b.accept(conn); err == nil {
				if m, err := s.readRecord(conn); err == nil && string(m) == "long" {
					arrived++
				}
			}
			_ = conn.Close()
		}
		if arrived == len(conns) {
			return
		}
	}
	t.Error("the second message is sent when the first has ended")
}
