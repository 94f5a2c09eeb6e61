package node

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/adminapi"
	"github.com/baton-ha/baton/node/internal/sim/simulated"
)

// everywhere changes all routes between the nodes.
func (c *testCluster) everywhere(change func(*simulated.Route)) {
	for from := range c.cfgs {
		for to := range c.cfgs {
			c.route(from, to, change)
		}
	}
}

// missesDatagrams reports whether node i has detected that datagrams from the node with index from are being lost.
func (c *testCluster) missesDatagrams(i, from int) bool {
	return c.nodes[i].raft.Members()[from].DatagramsLost
}

// TestDatagramsLostOnOneLink drops the datagrams between the leader and a follower, in one or both directions. The
// follower must keep its leader. Only a node that fails to receive datagrams reports the loss, and only until they
// arrive again.
func TestDatagramsLostOnOneLink(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, lost := range []struct{ down, up bool }{{true, true}, {true, false}, {false, true}} {
		synctest.Test(t, func(t *testing.T) {
			c, lead := running(t, 3, nil)
			other := (lead + 1) % 3
			c.pay(other, 1)
			spans := len(c.nodes[other].Leaders().Spans)
			c.route(lead, other, func(r *simulated.Route) { r.NoDatagrams = lost.down })
			c.route(other, lead, func(r *simulated.Route) { r.NoDatagrams = lost.up })
			<-time.After(8 * time.Second) // of virtual time
			c.pay(other, 1)
			if got := c.nodes[other].Leaders().Spans; len(got) != spans {
				t.Errorf("%+v: the follower lost its leader: %+v", lost, got)
			}
			if down, up := c.missesDatagrams(other, lead), c.missesDatagrams(lead, other); down != lost.down ||
				up != lost.up {
				t.Errorf("%+v is reported as %t, %t", lost, down, up)
			}
			c.everywhere(func(r *simulated.Route) { r.NoDatagrams = false })
			c.until("the report ends", func() bool {
				return !c.missesDatagrams(other, lead) && !c.missesDatagrams(lead, other)
			})
		})
	}
}

// TestNoDatagramsAtAll verifies that a cluster can form and fail over on a network that drops every datagram.
func TestNoDatagramsAtAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.everywhere(func(r *simulated.Route) { r.NoDatagrams = true })
		c.startAll()
		lead := c.leader()
		c.pay(lead, 1)
		for i := range 3 {
			c.cut(lead, i, true)
		}
		other := (lead + 1) % 3
		c.until("another node leads", func() bool { return c.leader() != lead })
		c.pay(other, 1)
		c.until("the loss is reported", func() bool { return c.missesDatagrams(other, (lead+2)%3) })
	})
}

// TestReplacedKeyEndsFallbacks replaces a member's key while its messages are using the TCP fallback. The connections
// of the machine with the old key must be closed.
func TestReplacedKeyEndsFallbacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 3, nil)
		c.lead(0)
		c.everywhere(func(r *simulated.Route) { r.NoDatagrams = true })
		c.problem(2, api.ReasonUDPLost, "node1 (127.0.0.1:7000)")
		if err := c.nodes[0].MemberChange(within(t), adminapi.MemberRequest{
			Op: adminapi.MemberAdd, ID: "node3", Key: fmt.Sprintf("%x", []byte(pubKey(testKey(77)))),
			Addr: "127.0.0.9:7000", Force: true,
		}); err != nil {
			t.Fatal(err)
		}
		c.problem(2, api.ReasonRemoved, "this node's key is refused by node1")
		c.verdict(0, "Not responding: node3")
	})
}
