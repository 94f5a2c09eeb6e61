package processor

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/test/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
)

// lossyTransport delivers the first transaction but drops the response. It simulates a client that is offline by
// blocking until online is closed, and then returns an error.
type lossyTransport struct {
	http.RoundTripper
	lost   atomic.Bool
	online chan struct{}
}

func (l *lossyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(r)
	if err != nil || r.Method != http.MethodPost || l.lost.Swap(true) {
		return resp, err
	}
	<-l.online
	return nil, errors.Join(errors.New("the connection broke"), resp.Body.Close())
}

// payLate has a client make a single payment of 7, and keeps the client offline until all nodes have pruned the
// receipt. It returns the recipient's balance and the client's error.
func payLate(t *testing.T, tune func(*Config)) (string, error) {
	t.Helper()
	c, lead := running(t, 3, tune)
	network := &lossyTransport{RoundTripper: c.http.Transport, online: make(chan struct{})}
	cl, err := client.New([]string{c.url(lead)}, client.Options{HTTP: &http.Client{Transport: network}})
	if err != nil {
		t.Fatal(err)
	}
	to := pubKey(testKey(77))
	done := make(chan error, 1)
	go func() {
		message, err := client.Transfer{To: to, Amount: "7"}.Message()
		if err == nil {
			_, err = cl.NewSender(c.users[3]).Send(t.Context(), message)
		}
		done <- err
	}()
	c.until("the payment is final", network.lost.Load)
	c.pay(lead, 15)
	for _, n := range c.nodes {
		c.until("a state is stored", func() bool { cp, _ := n.store.Checkpoint(); return cp.Height > 5 })
	}
	c.stopAll() // the restart clears the blocks in memory
	c.startAll()
	c.pruneBelow(5, 0, 1, 2)
	close(network.online)
	resp := <-done
	account, err := cl.Account(within(t), to)
	if err != nil {
		t.Fatal(err)
	}
	return account.Balances[chain.NativeAsset], resp
}

func TestLateClientPaysOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		paid, err := payLate(t, nil)
		unknown, ok := errors.AsType[*client.UnknownOutcomeError](err)
		if paid != "7" || !ok || !client.IsCode(unknown.Reason, api.CodeReceiptGone) {
			t.Errorf("a payment of 7 gave the receiver %s: %v", paid, err)
		}
	})
}

// skippingClock lets hours of running time pass at once, on both the wall clock and the monotonic clocks.
type skippingClock struct {
	*simulated.Clock
	skipped atomic.Int64 // in nanoseconds
}

func (c *skippingClock) Now() core.Instant {
	now, skipped := c.Clock.Now(), c.skipped.Load()
	return core.Instant{Mono: now.Mono + skipped, Boot: now.Boot + skipped, Real: now.Real + skipped}
}

// TestReceiptsAreKeptForATime verifies that receipts are kept for the configured retention period, however many blocks
// follow.
func TestReceiptsAreKeptForATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := &skippingClock{Clock: simulated.NewClock(0)}
		c, _ := running(t, 1, func(cfg *Config) {
			cfg.Retention.Period, cfg.Machine.Clock = settings.Duration(24*time.Hour), clock
		})
		store := c.nodes[0].store
		for _, step := range []struct {
			later  time.Duration
			blocks int
			oldest block.Height // the oldest block that still has receipts
		}{{0, 7, 1}, {23 * time.Hour, 100, 1}, {2 * time.Hour, 20, 7}} {
			clock.skipped.Add(int64(step.later))
			for range step.blocks {
				c.pay(0, 1)
				synctest.Wait() // let the checkpointer prune
			}
			if got := max(store.Base(), 1); got != step.oldest {
				t.Fatalf("%+v: receipts begin at %d, blocks at %d", step, got, store.Base())
			}
		}
	})
}

// A receipt within the retention period survives, with its events, when each node of a pruned cluster gets a new disk.
func TestReceiptsSurviveNewDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, func(cfg *Config) { cfg.Retention = settings.UnsafeRetention(5 * time.Second) })
		c.pay(lead, 10)
		time.Sleep(6 * time.Second) // lets those blocks expire
		want, err := c.nodes[lead].Submit(within(t), c.transfer(3, 0, pub(c.users[1]), "1"))
		if err != nil {
			t.Fatal(err)
		}
		c.pay(lead, 100)
		for i := range c.nodes {
			c.until("old blocks are pruned", func() bool { return c.nodes[i].store.Base() > 1 })
			c.stop(i)
			c.fresh(i)
			c.start(i)
			c.caughtUp(i, want.Height+100)
			c.until("the backfill ends", func() bool { return c.nodes[i].store.Base() < want.Height })
			c.untilVoters(0, 1, 2)
		}
		if got, _, err := c.nodes[0].Receipt(within(t), want.Hash); err != nil || got != want {
			t.Errorf("receipt is %+v, %v; want %+v", got, err, want)
		}
	})
}

func TestProcessorKeepsBlocksForADay(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Retention.Period = settings.Duration(23 * time.Hour)
	if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), "retention.period") {
		t.Errorf("a processor with a retention period of 23 hours: %v", err)
	}
	if err := cfg.Config.Validate(); err != nil {
		t.Errorf("the minimum also applies to replicas: %v", err)
	}
}
