package processor

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/driver"
)

// gossipTap is a network that fails the test if a node opens a connection to another member without TLS.
type gossipTap struct {
	driver.Network
	t *testing.T
}

type tappedConn struct {
	net.Conn
	t       *testing.T
	started bool
}

func (g gossipTap) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := g.Network.DialContext(ctx, network, address)
	if err != nil || !strings.HasSuffix(address, ":7000") {
		return conn, err
	}
	return &tappedConn{Conn: conn, t: g.t}, nil
}

func (c *tappedConn) Write(b []byte) (int, error) {
	const tlsHandshake = "\x16\x03"
	if !c.started && !bytes.HasPrefix(b, []byte(tlsHandshake)) || revealsAddress(b) {
		c.t.Errorf("unprotected stream to %v: %q", c.RemoteAddr(), b)
	}
	c.started = true
	return c.Conn.Write(b)
}

// revealsAddress reports whether b contains a node's address in plaintext. Nodes announce these addresses by gossip.
func revealsAddress(b []byte) bool { return bytes.Contains(b, []byte("127.0.0.")) }

// rejectsPlainGossip checks that node i rejects a memberlist ping without TLS.
func (c *testCluster) rejectsPlainGossip(outsider driver.Network, i int) {
	c.t.Helper()
	ping := []byte("\x00\x82\xa5SeqNo\x01\xa4Node\xa5" + c.cfgs[i].ID) // the message type, and a msgpack map
	conn, err := outsider.DialContext(c.t.Context(), "tcp", address(i)+":7000")
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if _, err := conn.Write(ping); err != nil {
		c.t.Fatal(err)
	}
	if response, _ := io.ReadAll(conn); len(response) > 0 {
		c.t.Errorf("node%d responded to an unprotected stream: %q", i+1, response)
	}
}

// A single node grows to a cluster of three without a restart, and does so again after a disaster recovery. Node keys
// protect the gossip throughout.
func TestGossipDuringGrowthAndRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, func(cfg *Config) {
			cfg.Machine.Net = gossipTap{cfg.Machine.Net, t}
			if cfg.ID == "node1" { // as written by `init --nodes 1`
				cfg.Peers = cfg.Peers[:1]
				cfg.Election.MaxVoters, cfg.Election.Expect = 1, 1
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
					return c.nodes[0].raft.AnnouncedAddr(c.cfgs[i].ID) == c.cfgs[i].Listen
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

// When a member's key is replaced, the machine with the old key can no longer use its open connections.
func TestReplacedKeyEndsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 3, nil)
		c.lead(0)
		if err := c.nodes[0].Admin.ChangeMember(within(t), adminapi.MemberRequest{
			Op: adminapi.MemberAdd, ID: "node3", Key: fmt.Sprintf("%x", []byte(pubKey(testKey(77)))),
			Addr: "127.0.0.9:7000", Force: true,
		}); err != nil {
			t.Fatal(err)
		}
		c.problem(2, api.ReasonRemoved, "this node's key is refused by node1")
		c.verdict(0, "Not responding: node3")
	})
}
