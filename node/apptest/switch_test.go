package apptest

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
)

// maxUpgradePause is the longest that a client may have to wait because of a version switch, measured in virtual time.
const maxUpgradePause = 100 * time.Millisecond

// watchedClient sends payments continuously, and records its longest wait.
type watchedClient struct {
	mu      sync.Mutex
	paid    int
	longest time.Duration
}

// watch starts a client that tries the given nodes in order. The client stops when the test ends.
func (c *Cluster) watch(payer string, nodes ...int) *watchedClient {
	var urls []string
	for _, i := range nodes {
		urls = append(urls, c.URL(i))
	}
	// Effectively disable hedging, because a second request would mask a node that leaves its clients waiting.
	all, err := client.New(urls, client.Options{HTTP: c.http, Hedge: 3 * time.Second})
	if err != nil {
		c.t.Fatal(err)
	}
	w := &watchedClient{}
	// Avoid Sender: it would read the nonce before each payment, and that read would already fail over to another node.
	account, err := all.Account(c.t.Context(), Key(payer).Public().(ed25519.PublicKey))
	if err != nil {
		c.t.Fatal(err)
	}
	nonce, identity := account.Nonce, chainOf(c)
	var running sync.WaitGroup
	c.t.Cleanup(running.Wait)
	running.Go(func() {
		for ctx := c.t.Context(); ctx.Err() == nil; <-time.After(5 * time.Millisecond) {
			startedAt := time.Now()
			tx, err := client.Build(identity, Key(payer), nonce, 0,
				[]byte(`{"type":"pay","amount":"1"}`))
			if err == nil {
				_, err = all.Submit(ctx, tx)
			}
			if nonce++; err != nil && ctx.Err() == nil {
				c.t.Errorf("%s: %v", payer, err)
			}
			w.mu.Lock()
			w.paid++
			w.longest = max(w.longest, time.Since(startedAt))
			w.mu.Unlock()
		}
	})
	return w
}

// longestWait waits for a few more payments, and returns the longest wait since the previous call.
func (c *Cluster) longestWait(w *watchedClient) (longest time.Duration) {
	want := -1
	c.waitFor("payments go on", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		if want < 0 {
			want = w.paid + 3
		}
		longest = max(longest, w.longest)
		w.longest = 0
		return w.paid >= want
	})
	return longest
}

func (c *Cluster) reinstall(i int, apps ...chain.App) {
	c.Stop(i)
	c.Install(i, apps...)
	c.Start(i)
	c.waitFor("the node is ready", func() bool { return c.nodes[i].Ready() == nil })
}

// A forced switch does not wait for a voter that lacks the new version. That node must report the switch, and must not
// leave its clients waiting.
func TestSwitchIsQuick(t *testing.T) {
	for _, third := range []string{"follows", "leads", "is down", "returns"} {
		t.Run("the third voter "+third, func(t *testing.T) {
			if testing.Short() && third != "leads" {
				t.Skip("too long for -short")
			}
			synctest.Test(t, func(t *testing.T) {
				c, waited := switchBeside(t, third, func(*Cluster) {})
				if t.Logf("clients have waited %v", waited); waited > maxUpgradePause {
					t.Errorf("that is more than %v", maxUpgradePause)
				}
				if len(c.cfgs[2].Apps) == 1 {
					checkOldNode(t, c, 2)
				}
			})
		})
	}
}

// switchBeside forces a switch without the third voter, and returns the longest time that any client waited.
func switchBeside(t *testing.T, third string, prepare func(*Cluster)) (_ *Cluster, longest time.Duration) {
	t.Helper()
	one, two := newTally("tally-1", 1), newTally("tally-2", 2)
	funds := map[string]uint64{"native": 1 << 40}
	c := NewCluster(t, 3, one, Options{Balances: Balances{"ann": funds, "bob": funds}, Virtual: true})
	c.reinstall(0, two, one)
	c.reinstall(1, two, one)
	leader := 0
	if third == "leads" {
		leader = 2
	}
	c.waitFor("the right node leads", func() bool {
		_ = c.nodes[c.Leader()].Admin.TransferLeadership(t.Context(), c.cfgs[leader].ID) // retried until it succeeds
		return c.Leader() == leader
	})
	prepare(c)
	clients := []*watchedClient{c.watch("ann", 1, 0)}
	if third == "follows" || third == "leads" {
		clients = append(clients, c.watch("bob", 2, 1))
	} else {
		c.Kill(2)
		c.Install(2, two, one)
	}
	for _, w := range clients {
		c.longestWait(w)
	}
	if err := c.nodes[leader].Upgrades.ProposeUpgrade(t.Context(), "tally-2", true); err != nil {
		t.Fatal(err)
	}
	c.waitFor("the last old block is final", func() bool { return c.nodes[0].State().ChainVersion() == "tally-2" })
	if third == "returns" {
		c.Start(2)
	}
	for _, w := range clients {
		longest = max(longest, c.longestWait(w))
	}
	return c, longest
}

// checkOldNode checks the responses of a node that has stopped at the last block of the old version.
func checkOldNode(t *testing.T, c *Cluster, i int) {
	t.Helper()
	n := c.nodes[i]
	tx, err := client.Build(chainOf(c), Key("cy"), 0, 0, []byte(`{"type":"pay","amount":"1"}`))
	if err != nil {
		t.Fatal(err)
	}
	startedAt := time.Now()
	_, sent := n.Submit(t.Context(), tx)
	_, read := n.Account(t.Context(), Account("ann"), false)
	for _, err := range []error{sent, read} {
		if !client.IsCode(err, api.CodeNoLeader) || !strings.Contains(err.Error(), "install the newer binary") {
			t.Errorf("the old node answers %v", err)
		}
	}
	if waited := time.Since(startedAt); waited > maxUpgradePause {
		t.Errorf("the old node answers after %v", waited)
	}
	c.waitFor("the old node reports the switch", func() bool {
		u, err := n.UpgradeStatus(t.Context())
		return err == nil && u.ChainVersion == "tally-2" && u.Proposal == nil
	})
}

// New machines that have only the new version take over the cluster, and the proposal is sent to one of them. Clients
// of the old machines and of the observers may wait only while the voter set changes.
func TestSwitchToOtherMachines(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	synctest.Test(t, func(t *testing.T) {
		one, two := newTally("tally-1", 1), newTally("tally-2", 2)
		funds := map[string]uint64{"native": 1 << 40}
		c := NewCluster(t, 6, one, Options{
			Balances: Balances{"ann": funds, "bob": funds}, unstartedNodes: 3, Virtual: true, Node: func(cfg *processor.Config) {
				if cfg.ID <= "node3" {
					cfg.Peers = cfg.Peers[:3]
					cfg.Election.MaxVoters = 3
					cfg.Election.Expect = 3
				}
			},
		})
		for i := 3; i < 6; i++ {
			c.add(i)
			c.Install(i, two)
			c.Start(i)
		}
		c.waitFor("the new nodes are members", func() bool { return len(c.nodes[c.Leader()].Status().Members) == 6 })
		clients := []*watchedClient{c.watch("ann", 0, 1, 2, 3, 4, 5), c.watch("bob", 5, 4, 3, 2, 1, 0)}
		for i, w := range clients {
			if waited := c.longestWait(w); waited > maxUpgradePause {
				t.Errorf("client %d has waited %v before the switch", i, waited)
			}
		}
		if err := c.nodes[4].Upgrades.ProposeUpgrade(t.Context(), "tally-2", false); err != nil {
			t.Fatal(err)
		}
		c.waitFor("all nodes report the switch", func() bool {
			return !slices.ContainsFunc(c.nodes, func(n *runningNode) bool {
				u, err := n.UpgradeStatus(t.Context())
				return err != nil || u.ChainVersion != "tally-2" || u.Proposal != nil
			})
		})
		for i, w := range clients {
			waited := c.longestWait(w)
			t.Logf("client %d has waited %v", i, waited)
			if waited >= time.Second { // the usual Retry-After
				t.Errorf("client %d has waited %v", i, waited)
			}
		}
		checkOldNode(t, c, 0)
	})
}

type reset struct {
	To uint64 `json:"to"`
}

// Cluster.Send can send a message type that exists only in a later version.
func TestSendMessageOfNewVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := newTally("tally-1", 1), newTally("tally-2", 2)
		two.Handlers = append(two.Handlers, chain.On("reset", func(ctx *chain.Context, m reset) error {
			return ctx.Set([]byte("n"), fmt.Append(nil, m.To))
		}))
		c := NewCluster(t, 1, one, Options{Virtual: true})
		c.reinstall(0, two, one)
		c.Propose("tally-2")
		c.AwaitVersion("tally-2")
		c.Send("ann", reset{To: 7})
		if n, err := count(c.nodes[0].State().View("tally"), "n"); n != 7 || err != nil {
			t.Errorf("the tally is %d: %v", n, err)
		}
	})
}

// chainOf returns the identity of the cluster's chain, for a test that builds its own transactions.
func chainOf(c *Cluster) client.Chain {
	c.t.Helper()
	running := slices.IndexFunc(c.nodes, func(n *runningNode) bool { return n != nil })
	return client.Chain{ID: chainID, Genesis: c.nodes[running].Status().Genesis}
}
