package node

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/raftify/driver"
)

// gossipTap is a network that fails the test if a node sends a datagram, or starts a connection to a gossip port, that
// lacks the header of the encryption by node keys. TestNodeKeysProtectAllGossip in package driver also decrypts such
// traffic.
type gossipTap struct {
	driver.Network
	t *testing.T
}

type tappedSocket struct {
	net.PacketConn
	t *testing.T
}

type tappedConn struct {
	net.Conn
	t       *testing.T
	started bool
}

func (g gossipTap) ListenPacket(ctx context.Context, network, address string) (net.PacketConn, error) {
	conn, err := g.Network.ListenPacket(ctx, network, address)
	return tappedSocket{conn, g.t}, err
}

func (g gossipTap) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := g.Network.DialContext(ctx, network, address)
	if err != nil || !strings.HasSuffix(address, ":7000") {
		return conn, err
	}
	return &tappedConn{Conn: conn, t: g.t}, nil
}

func (s tappedSocket) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	return s.PacketConn.(driver.DatagramConn).ReadFromUDPAddrPort(b)
}

func (s tappedSocket) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	if !bytes.HasPrefix(b, []byte("baton/raft/v1\n")) || revealsAddress(b) {
		s.t.Errorf("unprotected datagram to %v: %q", to, b)
	}
	return s.PacketConn.(driver.DatagramConn).WriteToUDPAddrPort(b, to)
}

func (c *tappedConn) Write(b []byte) (int, error) {
	if !c.started && !bytes.HasPrefix(b, []byte("baton/call/v1\n")) || revealsAddress(b) {
		c.t.Errorf("unprotected stream to %v: %q", c.RemoteAddr(), b)
	}
	c.started = true
	return c.Conn.Write(b)
}

// revealsAddress reports whether b contains a node's address in plaintext. Nodes announce these addresses by gossip.
func revealsAddress(b []byte) bool { return bytes.Contains(b, []byte("127.0.0.")) }

// rejectsPlainGossip checks that node i rejects a memberlist ping, both as a datagram and on a stream.
func (c *testCluster) rejectsPlainGossip(outsider driver.Network, i int) {
	c.t.Helper()
	ping := []byte("\x00\x82\xa5SeqNo\x01\xa4Node\xa5" + c.cfgs[i].ID) // the message type, and a msgpack map
	to, before := netip.MustParseAddrPort(address(i)+":7000"), c.nodes[i].raft.Stats().Malformed
	socket, err := outsider.ListenPacket(c.t.Context(), "udp", "0.0.0.0:0")
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = socket.Close() }()
	if _, err := socket.(driver.DatagramConn).WriteToUDPAddrPort(ping, to); err != nil {
		c.t.Fatal(err)
	}
	conn, err := outsider.DialContext(c.t.Context(), "tcp", to.String())
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if _, err := conn.Write(ping); err != nil {
		c.t.Fatal(err)
	}
	if n, _ := conn.Read(make([]byte, 1)); n > 0 {
		c.t.Errorf("node%d responded to an unprotected stream", i+1)
	}
	c.until("both pings are rejected", func() bool { return c.nodes[i].raft.Stats().Malformed >= before+2 })
}

// A single node grows to a cluster of three without a restart, and does so again after a disaster recovery. Node keys
// protect the gossip port throughout.
func TestGossipDuringGrowthAndRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, func(cfg *Config) {
			cfg.Machine.Net = gossipTap{cfg.Machine.Net, t}
			if cfg.ID == "node1" { // as written by `init --nodes 1`
				cfg.Peer.Peers, cfg.Raftify.Peers = cfg.Peer.Peers[:1], cfg.Raftify.Peers[:1]
				cfg.Raftify.MaxNodes, cfg.Raftify.Expect = 1, 1
			}
		})
		outsider := c.machine("outsider", "127.0.2.1").Net
		growWith := func(second, third int) {
			c.start(0)
			c.leader()
			c.rejectsPlainGossip(outsider, 0)
			voters := []int{0}
			for _, i := range []int{second, third} {
				if err := c.change(0, c.addRequest(i)); err != nil {
					t.Fatal(err)
				}
				c.start(i)
				<-c.nodes[i].Started()
				c.rejectsPlainGossip(outsider, i)
				voters = append(voters, i)
				c.untilVoters(voters...)
				c.until("gossip announces the new node", func() bool {
					return c.nodes[0].raft.ServiceAddr(c.cfgs[i].ID) == c.cfgs[i].Peer.Listen
				})
			}
			c.pay(third, 1)
		}
		growWith(1, 2)

		c.stopAll()
		cfg, err := c.cfgs[0].Recovery()
		if err == nil {
			_, err = recovery.Start(t.Context(), cfg, recovery.Options{Lost: []string{"node2", "node3"}})
		}
		if err != nil {
			t.Fatal(err)
		}
		growWith(3, 4)

		c.stop(0)
		c.pay(c.leader(), 1) // the new nodes form a majority
	})
}
