package processor

import (
	"fmt"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// holdCounts is the state of [holdApp]. A hold is open from when it is scheduled until it expires.
type holdCounts struct {
	Created  int `json:"created"`
	Open     int `json:"open"`
	MostOpen int `json:"most_open"`
}

var holds = chain.NewValue[holdCounts]("holds")

// holdApp returns the ledger with a message that creates holds, which are due to expire after delay.
func holdApp(delay time.Duration) chain.App {
	type hold struct {
		Count uint16 `json:"count"`
	}
	type expire struct{}
	app := chain.Ledger()
	app.Handlers = chain.Handlers{
		chain.Transfers(), chain.Uses(holds),
		chain.On("hold", func(ctx *chain.Context, m hold) error {
			for range m.Count {
				if _, err := ctx.Schedule(ctx.Time().Add(delay), expire{}); err != nil {
					return err
				}
			}
			c, err := holds.Get(ctx)
			if err != nil {
				return err
			}
			n := int(m.Count)
			return holds.Set(ctx, holdCounts{c.Created + n, c.Open + n, max(c.MostOpen, c.Open+n)})
		}),
		chain.OnTime("expire", func(ctx *chain.Context, _ expire) error {
			c, err := holds.Get(ctx)
			if err != nil {
				return err
			}
			c.Open--
			return holds.Set(ctx, c)
		}),
	}
	return app
}

// holdCluster starts three nodes that run [holdApp], and returns the cluster and the index of the leader.
func holdCluster(t *testing.T, delay time.Duration, tune ...func(*Config)) (*testCluster, int) {
	t.Helper()
	c, leader := running(t, 3, func(cfg *Config) {
		cfg.Apps = []chain.App{holdApp(delay)}
		for _, change := range tune {
			change(cfg)
		}
	})
	// Execution takes no virtual time, so without a network delay all blocks would have the same timestamp.
	for from := range c.nodes {
		for to := range c.nodes {
			c.route(from, to, func(r *simulated.Route) { r.Delay = time.Millisecond })
		}
	}
	return c, leader
}

// hold returns a transaction that creates count holds.
func (c *testCluster) hold(user int, nonce uint64, count int) *block.Tx {
	return block.SignTx(c.users[user], fmt.Appendf(nil,
		`{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[{"type":"hold","count":%d}]}`,
		pub(c.users[user]), nonce, count))
}

// holdCounts returns the counts in the final state of node i.
func (c *testCluster) holdCounts(i int) holdCounts {
	c.t.Helper()
	counts, err := holds.Get(c.nodes[i].finals.State().View(chain.Ledger().Name))
	if err != nil {
		c.t.Fatal(err)
	}
	return counts
}

// Two clients send 30 transactions each, one at a time, and each transaction schedules 1,000 messages that are due at
// once. The leader fails halfway through, while messages are overdue (W6).
func TestClientsCannotOutrunScheduled(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const (
		clients, transactions, batch = 2, 30, 1000
		total                        = clients * transactions * batch
		maxOverdue                   = 4000
	)
	synctest.Test(t, func(t *testing.T) {
		c, leader := holdCluster(t, 0)
		follower := (leader + 1) % 3
		ctx := within(t)
		var senders sync.WaitGroup
		defer senders.Wait()
		for user := range clients {
			node := c.nodes[(leader+1+user)%3]
			senders.Go(func() {
				for nonce := range uint64(transactions) {
					if _, err := finally(ctx, node, c.hold(user, nonce, batch)); err != nil {
						t.Errorf("transaction %d of client %d: %v", nonce, user, err)
						return
					}
				}
			})
		}
		for n := c.holdCounts(follower); n.Created < total/2 || n.Open < batch/2; n = c.holdCounts(follower) {
			if n.Created == total || ctx.Err() != nil {
				t.Fatalf("found no backlog during which to fail the leader: %+v", n)
			}
			time.Sleep(time.Millisecond)
		}
		c.isolate(leader, true)
		if n := c.holdCounts(leader); n.Created == total {
			t.Fatalf("the load ended before the failover: %+v", n)
		}
		senders.Wait()
		c.until("all holds have expired", func() bool {
			n := c.holdCounts(follower)
			return n.Created == total && n.Open == 0
		})
		most := c.holdCounts(follower).MostOpen
		t.Logf("at most %d of %d messages were overdue at once", most, total)
		if most > maxOverdue {
			t.Errorf("want at most %d", maxOverdue)
		}
	})
}

// remoteClient returns a client of node i that connects from its own address.
func (c *testCluster) remoteClient(i int, name, ip string) *client.Client {
	c.t.Helper()
	remote, err := client.New([]string{c.url(i)},
		client.Options{HTTP: client.NewHTTP(c.machine(name, ip).Net.DialContext)})
	if err != nil {
		c.t.Fatal(err)
	}
	return remote
}

// submitAll submits a batch, and fails the test unless all of its transactions succeed.
func (c *testCluster) submitAll(from *client.Client, wait api.Wait, txs ...*block.Tx) {
	c.t.Helper()
	for i, o := range from.SubmitAll(within(c.t), txs, wait) {
		if o.Err != nil {
			c.t.Fatalf("transaction %d of the batch: %v", i, o.Err)
		}
	}
}

// payments returns the first user's next count payments.
func (c *testCluster) payments(count int) (txs []*block.Tx) {
	for range count {
		txs = append(txs, c.transfer(0, c.nonce, pub(c.users[1]), "1"))
		c.nonce++
	}
	return txs
}

// A transaction that waits for the backlog holds up only the later transactions of its own account (W6).
func TestPaymentsOvertakeDeferredTx(t *testing.T) {
	for name, sameClient := range map[string]bool{"another client": false, "the same client": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const backlog = 4000
				c, leader := holdCluster(t, 0, func(cfg *Config) { cfg.Limits.BlockTxs = cfg.Limits.AheadTxs })
				holder := c.remoteClient(leader, "holder", "127.0.2.1")
				defer holder.Close()
				payer := holder
				if !sameClient {
					payer = c.remoteClient(leader, "payer", "127.0.2.2")
					defer payer.Close()
				}
				// The account has more transactions behind the deferred transaction than may wait for a missing nonce,
				// and than fit in a block.
				queued := 2 * c.cfgs[leader].Limits.AheadTxs
				txs := []*block.Tx{c.hold(1, 0, backlog)}
				for i := range queued {
					txs = append(txs, c.hold(1, uint64(1+i), 1))
				}
				c.submitAll(holder, api.WaitFinal, txs[0])
				c.submitAll(holder, api.WaitAccepted, txs[1:]...)
				c.submitAll(payer, api.WaitFinal, c.payments(100)...)
				if n := c.holdCounts(leader); n.Created != backlog || n.Open == 0 {
					t.Errorf("the counts after the payments are %+v, want a backlog that the holds still wait for", n)
				}
				c.until("all holds are created", func() bool { return c.holdCounts(leader).Created == backlog+queued })
			})
		})
	}
}

// Clients take turns to schedule messages. A client that keeps sending payments comes last in the mempool's fair queue,
// but must still get its turn (W6, S2).
func TestDeferredClientsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			delay            = time.Second
			greedyTxs, batch = 12, 256
			backlog          = 32 * batch
			pollInterval     = time.Millisecond / 4
		)
		c, leader := holdCluster(t, delay)
		greedy, busy := c.remoteClient(leader, "greedy", "127.0.2.1"), c.remoteClient(leader, "busy", "127.0.2.2")
		defer greedy.Close()
		defer busy.Close()
		c.submitAll(greedy, api.WaitFinal, c.hold(3, 0, backlog))
		c.submitAll(busy, api.WaitFinal, c.payments(1)...) // a block without overdue messages clears the debt
		for c.holdCounts(leader).Open == backlog {
			time.Sleep(pollInterval)
		}
		var txs []*block.Tx
		for nonce := range uint64(greedyTxs) {
			txs = append(txs, c.hold(1, nonce, batch))
		}
		c.submitAll(greedy, api.WaitAccepted, txs...)
		c.submitAll(busy, api.WaitAccepted, append(c.payments(4), c.hold(2, 0, batch+1))...) // too large to overtake
		for c.holdCounts(leader).Created%batch == 0 {
			c.submitAll(busy, api.WaitAccepted, c.payments(4)...)
			time.Sleep(pollInterval)
		}
		n := (c.holdCounts(leader).Created-backlog)/batch - 1
		t.Logf("the busy client's hold waited for %d of the greedy client's %d transactions", n, greedyTxs)
		if n > greedyTxs/2 {
			t.Errorf("want at most %d", greedyTxs/2)
		}
	})
}

// The lateness grows while a node sees no blocks, and returns to 0 when the message has run.
func TestLatenessMetric(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay, outage = time.Minute, 20 * time.Second
		c, leader := holdCluster(t, delay)
		lateness := func() float64 {
			value, ok := c.samples(leader, "baton_scheduled_message_lateness_seconds")[""]
			if !ok {
				t.Fatal("the node does not export the lateness")
			}
			return value
		}
		if _, err := finally(within(t), c.nodes[leader], c.hold(1, 0, 1)); err != nil {
			t.Fatal(err)
		}
		if got := lateness(); got != 0 {
			t.Errorf("the lateness is %v s before the message is due, want 0", got)
		}
		c.isolate(leader, true)
		time.Sleep(delay + outage) // of virtual time
		if got := lateness(); math.Round(got) != outage.Seconds() {
			t.Errorf("the lateness is %v s, want %v", got, outage)
		}
		c.isolate(leader, false)
		c.until("the lateness is 0", func() bool { return lateness() == 0 })
	})
}
