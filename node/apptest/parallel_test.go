package apptest

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// add adds node i, which is not listed in any config file, to the cluster.
func (c *Cluster) add(i int) {
	c.t.Helper()
	cfg := c.cfgs[i]
	if err := c.nodes[c.Leader()].Admin.ChangeMember(c.t.Context(), adminapi.MemberRequest{
		Op: adminapi.MemberAdd, ID: cfg.ID, Key: hex.EncodeToString(Key(cfg.ID).Public().(ed25519.PublicKey)),
		Addr: cfg.Peers[i].Addr,
	}); err != nil {
		c.t.Fatal(err)
	}
}

// Three nodes run the old version, and are joined by three nodes that have only the new version. The new nodes start as
// observers, and become voters once the chain has switched. Then the old nodes leave. Every payment must be executed
// exactly once.
func TestParallelMachines(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	synctest.Test(t, func(t *testing.T) {
		one, two := newTally("tally-1", 1), newTally("tally-2", 2)
		const payers = 2
		o := Options{Balances: Balances{}, unstartedNodes: 3, Virtual: true, Node: func(cfg *processor.Config) {
			if strings.Contains("node1 node2 node3", cfg.ID) {
				cfg.Peers = cfg.Peers[:3]
				cfg.Election.MaxVoters, cfg.Election.Expect = 3, 3
			}
		}}
		for i := range payers {
			o.Balances[fmt.Sprint("payer", i)] = map[string]uint64{"native": 1 << 40}
		}
		c := NewCluster(t, 6, one, o)
		var urls []string
		for i := range c.cfgs {
			urls = append(urls, c.URL(i))
		}
		all, err := client.New(urls, client.Options{HTTP: c.http})
		if err != nil {
			t.Fatal(err)
		}
		message, err := chain.EncodeMessage(one, payment{Amount: chain.NewAmount(1)})
		if err != nil {
			t.Fatal(err)
		}
		var paid atomic.Int64
		var load sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		for i := range payers {
			s := all.NewSender(Key(fmt.Sprint("payer", i)))
			load.Go(func() { pay(ctx, t, s, message, &paid) })
		}
		more := func() {
			want := paid.Load() + 5*payers
			c.waitFor("payments go on", func() bool { return paid.Load() >= want })
		}

		more()
		for i := 3; i < 6; i++ {
			c.add(i)
			c.Install(i, two)
			c.Start(i)
		}
		c.waitFor("the new nodes are members", func() bool { return len(c.nodes[c.Leader()].Status().Members) == 6 })
		for i, n := range c.nodes {
			if s := n.Status(); s.Observing != (len(s.CodeVersions) == 1 && s.CodeVersions[0] != s.ChainVersion) {
				t.Errorf("node%d has the code of %v: observing is %v", i+1, s.CodeVersions, s.Observing)
			}
		}
		more()
		if err := c.nodes[c.Leader()].Upgrades.ProposeUpgrade(t.Context(), "tally-2", false); err != nil {
			t.Fatal(err)
		}
		c.waitFor("the new nodes run the new version", func() bool {
			for _, n := range c.nodes[3:] {
				if st := n.State(); st.ChainVersion() != "tally-2" || st.OutgoingVersion() != "" {
					return false
				}
			}
			return true
		})
		more()
		c.waitFor("the new nodes have the votes", func() bool {
			voters := 0
			for _, m := range c.nodes[3].Status().Members {
				if m.Voter {
					voters++
					if strings.Contains("node1 node2 node3", m.ID) {
						return false
					}
				}
			}
			return voters == 3
		})
		for i := range 3 {
			c.Kill(i)
		}
		more()
		stop()
		load.Wait()
		c.RequireConverged()

		st := c.nodes[3].State()
		n, err1 := count(st.View("tally"), "n")
		before, err2 := count(st.View("tally"), "before")
		versions := st.Versions()
		till, err3 := st.View("tally").Balance(chain.ModuleAccount("tally", "till"), "native")
		if err1 != nil || err2 != nil || err3 != nil {
			t.Fatal(err1, err2, err3)
		}
		var payments int
		if _, err := fmt.Sscan(till.String(), &payments); err != nil {
			t.Fatal(err)
		}
		if answered := int(paid.Load()); payments < answered || payments > answered+payers ||
			n != before+2*(payments-before) {
			t.Errorf("%d payments in the state, %d answered, %d before the switch, and the tally is %d", payments,
				answered, before, n)
		}
		var times [2]int64
		for i := range times {
			f, err := c.nodes[3].Final(t.Context(), versions[0].To+block.Height(i))
			if err != nil {
				t.Fatal(err)
			}
			times[i] = f.Block.Header.TimeMs
		}
		t.Logf("%d payments, %d before the switch, and %d ms between the last old block and the first new one",
			payments, before, times[1]-times[0])
	})
}
