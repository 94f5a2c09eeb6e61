package processor

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/test/sim/simulated"
)

// quickRejections starts a cluster with short timeouts: a leader waits only briefly for a missing nonce, and origins
// soon ask the leader about pending transactions.
func quickRejections(t *testing.T, tune func(*Node)) *testCluster {
	t.Helper()
	c := newCluster(t, 3, func(cfg *Config) {
		cfg.Limits.AheadWait, cfg.pollAfter = 150*time.Millisecond, 20*time.Millisecond
	})
	for i := range c.cfgs {
		c.startWith(i, tune)
	}
	return c
}

func asIs(*Node) {}

// executed waits until everything that node i sent to the leader has arrived, and reports whether the transaction is in
// a block.
func (c *testCluster) executed(i int, tx *block.Tx) bool {
	c.t.Helper()
	c.pay(i, 2)
	ctx := within(c.t)
	_, included, err := c.nodes[i].Receipt(ctx, tx.Hash())
	if err != nil {
		c.t.Fatal(err)
	}
	return included
}

// submitting submits a transaction in the background. It returns when the leader has the transaction in its pool or, if
// arrives is false, when the transaction has been sent.
func (c *testCluster) submitting(i, leader int, tx *block.Tx, arrives bool) <-chan error {
	c.t.Helper()
	if !arrives {
		c.until("no other message is on its way", func() bool { return c.nodes[i].submit.Load().Forwards == 0 })
	}
	resp := make(chan error, 1)
	ctx := within(c.t)
	go func() {
		_, err := c.nodes[i].Submit(ctx, tx)
		resp <- err
	}()
	c.until("the transaction is on its way", func() bool {
		if !arrives {
			return c.nodes[i].submit.Load().Forwards > 0
		}
		n := c.nodes[leader]
		return n.submit.Held(c.cfgs[i].ID, n.view.Load().Term, []block.Hash{tx.Hash()})[0] == 1
	})
	return resp
}

// TestRejected409StaysOut delays the messages about a transaction while it waits at the leader for an earlier nonce, so
// that the client receives 409. The delayed messages must not cause the transaction to be executed once the missing
// nonce arrives.
func TestRejected409StaysOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := quickRejections(t, asIs)
		lead := c.leader()
		o, third := (lead+1)%3, (lead+2)%3
		c.pay(o, 1)
		x := c.transfer(5, 1, pub(c.users[1]), "100") // nonce 0 is missing
		resp := c.submitting(o, lead, x, true)
		c.cut(o, lead, true)
		wantBadNonce(t, <-resp, 0)
		c.cut(o, lead, false)
		// The client does what the error suggests, and signs the same payment with the expected nonce.
		if _, err := finally(within(t), c.nodes[third], c.transfer(5, 0, pub(c.users[1]), "100")); err != nil {
			t.Fatal(err)
		}
		if c.executed(o, x) {
			t.Error("answered 409, and executed all the same")
		}
		// A rejected transaction is evaluated afresh if the client resubmits it.
		if _, err := finally(within(t), c.nodes[o], x); err != nil {
			t.Errorf("submitted again when the nonce was right: %v", err)
		}
	})
}

// executedAfter422 delays a forwarded transaction on its way to the leader, and lets the next leader reject the
// transaction for lack of funds. Then the first leader is re-elected, the account is funded, and the delayed message
// arrives. executedAfter422 reports whether the transaction is executed.
func executedAfter422(t *testing.T, tune func(*Node)) bool {
	t.Helper()
	c := quickRejections(t, tune)
	one := c.leader()
	o, two := (one+1)%3, (one+2)%3
	c.pay(o, 1)
	x := c.transfer(5, 0, pub(c.users[1]), "1500000") // the balance is 1000000
	c.cut(o, one, true)
	resp := c.submitting(o, one, x, false)
	c.lead(two)
	wantAPIError(t, <-resp, 422, "rejected")
	c.lead(one)
	if _, err := finally(within(t), c.nodes[two], c.transfer(6, 0, pub(c.users[5]), "900000")); err != nil {
		t.Fatal(err)
	}
	c.cut(o, one, false)
	return c.executed(o, x)
}

func TestRejected422StaysOutAfterTwoLeaderChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if executedAfter422(t, asIs) {
			t.Error("answered 422, and executed all the same")
		}
	})
}

// executedAfter409 has clients submit payments whose nonces are too high, over links with a round-trip time of 20 ms.
// On receiving 409, each client submits the missing payment and signs a replacement for the rejected payment.
// executedAfter409 returns how many payments were rejected with 409, and how many of those were executed anyway.
func executedAfter409(t *testing.T, rounds int, tune func(*Node)) (rejected, executed int64) {
	t.Helper()
	c := quickRejections(t, tune)
	lead := c.leader()
	o := (lead + 1) % 3
	c.pay(o, 1)
	for i := range c.cfgs {
		c.route(o, i, func(r *simulated.Route) { r.Delay = 10 * time.Millisecond })
		c.route(i, o, func(r *simulated.Route) { r.Delay = 10 * time.Millisecond })
	}
	ctx := within(t)
	type payments struct{ early, missing, again *block.Tx }
	var all [8][]payments // signed here because only the test's goroutine may call Fatal
	for u := 1; u < 8; u++ {
		for r := range uint64(rounds) {
			all[u] = append(all[u], payments{
				early: c.transfer(u, 2*r+1, pub(c.users[0]), "1"), missing: c.transfer(u, 2*r, pub(c.users[0]), "2"),
				again: c.transfer(u, 2*r+1, pub(c.users[0]), "3"),
			})
		}
	}
	var refusals, doubles atomic.Int64
	var clients sync.WaitGroup
	for u := 1; u < 8; u++ {
		clients.Go(func() {
			for _, p := range all[u] {
				_, err := c.nodes[o].Submit(ctx, p.early)
				if ae, ok := errors.AsType[*api.Error](err); !ok || ae.Status != 409 {
					t.Errorf("a nonce that is too high: %v", err)
					return
				}
				refusals.Add(1)
				if _, err := finally(ctx, c.nodes[lead], p.missing); err != nil {
					t.Errorf("the missing payment: %v", err)
					return
				}
				_, err = finally(ctx, c.nodes[lead], p.again)
				if ae, ok := errors.AsType[*api.Error](err); ok && ae.Status == 409 {
					doubles.Add(1)
				} else if err != nil {
					t.Errorf("the payment that was signed again: %v", err)
					return
				}
			}
		})
	}
	clients.Wait()
	return refusals.Load(), doubles.Load()
}

func TestRejected409StaysOutOverADistance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if rejected, executed := executedAfter409(t, 2, asIs); rejected == 0 || executed > 0 {
			t.Errorf("%d of %d that were answered 409 were executed", executed, rejected)
		}
	})
}

// panickingApp returns the ledger with a bug: a payment of 13 panics.
func panickingApp() chain.App {
	return ledgerWith(func(ctx *chain.Context, t chain.Transfer) error {
		if t.Amount == chain.NewAmount(13) {
			panic("no thirteens")
		}
		return executeTransfer(ctx, t)
	})
}

// A transaction that makes the application panic is rejected, and the cluster continues.
func TestAppPanicDoesNotStopNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, func(cfg *Config) { cfg.Apps = []chain.App{panickingApp()} })
		for nonce := range uint64(2) {
			for i := range c.nodes {
				_, err := finally(within(t), c.nodes[i], c.transfer(0, nonce, pub(c.users[1]), "13"))
				wantAPIError(t, err, 422, "rejected")
				if !strings.Contains(err.Error(), "the application panicked: no thirteens") {
					t.Errorf("node%d: %v", i+1, err)
				}
			}
			c.pay((lead+1)%3, 1)
		}
		c.settled()
	})
}
