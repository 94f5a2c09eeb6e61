package driver

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

// wiretap is a Network that records every datagram that is sent, and both directions of every connection that is
// dialled.
type wiretap struct {
	netutil.System

	mu        sync.Mutex
	datagrams map[int][][]byte // by destination port
	conns     []*tappedConn
}

type tappedSocket struct {
	*net.UDPConn
	tap *wiretap
}

type tappedConn struct {
	net.Conn
	tap            *wiretap
	sent, received bytes.Buffer
}

func (w *wiretap) ListenPacket(ctx context.Context, network, address string) (net.PacketConn, error) {
	conn, err := w.System.ListenPacket(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return tappedSocket{conn.(*net.UDPConn), w}, nil
}

func (w *wiretap) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := w.System.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	tapped := &tappedConn{Conn: conn, tap: w}
	w.conns = append(w.conns, tapped)
	return tapped, nil
}

func (s tappedSocket) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	s.tap.mu.Lock()
	s.tap.datagrams[int(to.Port())] = append(s.tap.datagrams[int(to.Port())], bytes.Clone(b))
	s.tap.mu.Unlock()
	return s.UDPConn.WriteToUDPAddrPort(b, to)
}

func (c *tappedConn) Write(b []byte) (int, error) {
	c.tap.mu.Lock()
	c.sent.Write(b)
	c.tap.mu.Unlock()
	return c.Conn.Write(b)
}

func (c *tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.tap.mu.Lock()
	defer c.tap.mu.Unlock()
	c.received.Write(b[:n])
	return n, err
}

// decrypt fails the test unless all recorded traffic decrypts with the node keys. It returns the number of datagrams
// and stream records that belong to memberlist.
func (w *wiretap) decrypt(t *testing.T, g *gossipCluster) (datagrams, records int) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	sessions := map[core.NodeID]*peerSessions{}
	for _, id := range g.ids {
		sessions[id] = keyedSessions(t, id, testPeerKey)
	}
	for port, all := range w.datagrams {
		to := g.ids[slices.Index(g.ports, port)]
		for _, b := range all {
			o, err := sessions[to].open(bytes.Clone(b))
			if !o.authentic {
				t.Fatalf("datagram %q to %s: %v", b, to, err)
			}
			if o.kind == kindGossip {
				datagrams++
			}
		}
	}
	for _, c := range w.conns {
		records += c.decrypt(t, sessions)
	}
	return datagrams, records
}

// decrypt fails the test unless the connection consists of a handshake and of records that decrypt with the node keys.
// It returns the number of records that belong to memberlist.
func (c *tappedConn) decrypt(t *testing.T, sessions map[core.NodeID]*peerSessions) (records int) {
	t.Helper()
	if c.sent.Len() == 0 {
		return 0
	}
	sent, received := bytes.NewBuffer(c.sent.Bytes()), bytes.NewBuffer(c.received.Bytes())
	prefix := sent.Next(len(streamPrefix) + 1)
	greeting, client, err := readGreeting(sent)
	if err != nil || !bytes.HasPrefix(prefix, []byte(streamPrefix)) {
		t.Fatalf("connection starts without a handshake: %q", c.sent.Bytes())
	}
	response, server, err := readGreeting(received)
	if err != nil {
		if sent.Len() > 0 {
			t.Fatalf("%s sent %q before the handshake was complete", client, sent.Bytes())
		}
		return 0
	}
	read := func(sender, receiver core.NodeID, data io.Reader) {
		to, from, err := sessions[receiver].secretsWith(sender)
		if err != nil {
			t.Fatal(err)
		}
		s, err := sessions[receiver].newStream(nil, sender, to[0], from[0], slices.Concat(prefix, greeting), response)
		for err == nil {
			var record []byte
			if record, err = s.readRecord(data); len(record) > 0 && prefix[len(streamPrefix)] == kindGossip {
				records++
			}
		}
		if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) { // the last record may be incomplete
			t.Fatalf("stream from %s to %s: %v", sender, receiver, err)
		}
	}
	read(client, server, sent)
	read(server, client, received)
	return records
}

// rejectsMemberlist checks that node id rejects the streams and packets of a plain memberlist instance, whether or not
// that instance encrypts them with the gossip key.
func (g *gossipCluster) rejectsMemberlist(id core.NodeID) {
	g.t.Helper()
	n, cfg := g.nodes[id], g.config(id)
	for _, key := range [][]byte{nil, cfg.Encrypt} {
		mc := memberlist.DefaultLocalConfig()
		mc.Name, mc.BindAddr, mc.BindPort, mc.SecretKey = "outsider", g.host, 0, key
		mc.LogOutput, mc.ProbeTimeout = io.Discard, 10*time.Millisecond
		outsider, err := memberlist.Create(mc)
		if err != nil {
			g.t.Fatal(err)
		}
		defer outsider.Shutdown() //nolint:errcheck // it never fails
		addr := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(cfg.addr()))
		before := n.Stats().Malformed
		if _, err := outsider.Join([]string{addr.String()}); err == nil {
			g.t.Fatalf("%s accepted a stream without a node key", id)
		}
		if _, err := outsider.Ping(string(id), addr); err == nil {
			g.t.Fatalf("%s responded to a packet without a node key", id)
		}
		eventually(g.t, "the stream and the packet are rejected", func() bool { return n.Stats().Malformed >= before+2 })
		if n.liveness().Alive("outsider") {
			g.t.Fatalf("%s reports the outsider as alive", id)
		}
	}
}

// memberlist needs no key of its own, because none of its traffic is sent or accepted outside the encryption by node
// keys. This holds before the bootstrap, in a running cluster, and while a node that has lost its disk joins again.
func TestNodeKeysProtectAllGossip(t *testing.T) {
	g := newGossipCluster(t)
	tap := &wiretap{datagrams: map[int][][]byte{}}
	start := func(id core.NodeID) {
		g.startWith(id, g.config(id), func(o *Options) {
			o.NodeKey, o.PeerKey, o.Net = testKey(id), testPeerKey, tap
			if id != "a" { // node a has a gossip key, and must ignore it
				o.Config.Encrypt = nil
			}
		})
		g.rejectsMemberlist(id)
	}
	awaitLeader := func() {
		for _, n := range g.nodes {
			if _, err := n.WaitLeader(testContext(t)); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, id := range g.ids {
		start(id)
	}
	awaitLeader()
	g.rejectsMemberlist(g.leader())

	g.kill("c")
	if err := os.RemoveAll(filepath.Join(g.dir, "c")); err != nil {
		t.Fatal(err)
	}
	start("c")
	awaitLeader()
	eventually(t, "memberlist has sent both datagrams and streams", func() bool {
		datagrams, records := tap.decrypt(t, g)
		return datagrams > 0 && records > 0 && g.nodes["c"].liveness().Alive("a")
	})
	for _, id := range g.ids {
		g.kill(id)
	}
	tap.decrypt(t, g)
}
