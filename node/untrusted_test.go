package node

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// slowApp returns the ledger, except that a transfer of the asset "slow" takes 10 ms and then fails.
func slowApp() chain.App {
	return ledgerWith(func(ctx *chain.Context, t chain.Transfer) error {
		if t.Asset == "slow" {
			<-time.After(10 * time.Millisecond)
		}
		return executeTransfer(ctx, t)
	})
}

// untrustedTx returns a transaction signed by an unfunded key that is derived from n.
func untrustedTx(n, nonce uint64, messages string) *block.Tx {
	key := ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%032d", n))
	return block.SignTx(key, fmt.Appendf(nil, `{"chain_id":"test","public_key":"%s","nonce":%d,"messages":[%s]}`,
		pub(key), nonce, messages))
}

// TestUntrustedClientsCauseNoDelay attacks all nodes from one address with an unlimited number of accounts. An honest
// client, which uses a follower, must never be refused, and must get each response within 100 ms (S2, S3).
func TestUntrustedClientsCauseNoDelay(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	slow := fmt.Sprintf(`{"type":"transfer","to":"%s","asset":"slow","amount":"1"}`, pub(testKey(1)))
	const keys = `{"type":"set_threshold","threshold":1}`
	for name, attack := range map[string]struct {
		nonce    uint64
		messages string
		pending  int // per-node limit; the leader's mempool holds 200
		count    int // transactions per batch
	}{
		"slow rejections":            {0, slow, 1000, 150},
		"high nonces fill the pool":  {9, keys, 1000, 150},
		"high nonces fill the nodes": {9, keys, 50, 100},
		"large transactions":         {9, strings.Repeat(keys+",", 63) + keys, 1000, 100},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, leader := running(t, 3, func(cfg *Config) {
					cfg.Apps = []chain.App{slowApp()}
					cfg.Limits.MempoolTxs = 200
					cfg.Limits.PendingTxs = attack.pending
				})
				c.pay(leader, 1)
				ctx, stop := context.WithCancel(within(t))
				var attackers sync.WaitGroup
				var accounts atomic.Uint64
				defer attackers.Wait()
				defer stop()
				from := client.NewHTTP(c.machine("stranger", "127.0.2.1").Net.DialContext)
				for i := range c.nodes {
					stranger, _ := client.New([]string{c.url(i)}, client.Options{HTTP: from})
					attackers.Go(func() {
						defer stranger.Close()
						for ctx.Err() == nil {
							list := make([]*block.Tx, attack.count)
							for i := range list {
								list[i] = untrustedTx(accounts.Add(1), attack.nonce, attack.messages)
							}
							ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
							stranger.SubmitAll(ctx, list, api.WaitAccepted)
							<-ctx.Done()
							cancel()
						}
					})
				}
				payWithin(t, c, c.url((leader+1)%3), 100*time.Millisecond)
				if accounts.Load() < 500 {
					t.Errorf("the attack had only %d transactions", accounts.Load())
				}
			})
		})
	}
}

// payWithin sends ten payments, 50 ms apart and without retries, and fails the test if any takes longer than limit.
func payWithin(t *testing.T, c *testCluster, url string, limit time.Duration) {
	t.Helper()
	var latencies []time.Duration
	for range 10 {
		<-time.After(50 * time.Millisecond)
		body, _ := json.Marshal(api.NewTxRequest(c.transfer(0, c.nonce, pub(c.users[1]), "1")))
		c.nonce++
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/v1/transactions",
			bytes.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		started := time.Now()
		resp, err := c.http.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(resp.Body)
		if err = errors.Join(err, resp.Body.Close()); err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("payment %d: %s %s, %v", c.nonce, resp.Status, text, err)
		}
		latencies = append(latencies, time.Since(started))
	}
	if slices.Max(latencies) > limit {
		t.Errorf("latencies: %v", latencies)
	}
}

// TestRejectionsKeepStreamsOpen verifies that a burst of rejected transactions does not disconnect a subscriber that
// cannot keep up with the resulting events.
func TestRejectionsKeepStreamsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 1, nil)
		c.pay(0, 1)
		events := c.nodes[0].Subscribe(t.Context())
		list := make([]*block.Tx, api.MaxBatchSize)
		for i := range list {
			list[i] = untrustedTx(uint64(i), 0, `{"type":"cancel_upgrade"}`)
		}
		for range 3 {
			c.nodes[0].SubmitAll(within(t), list, api.WaitFinal)
		}
		c.pay(0, 1)
		failed := 0
		for e := range events {
			if e.Block != nil && e.Block.Height == 2 {
				if failed < len(list) {
					t.Errorf("%d failures have arrived, want those of one list", failed)
				}
				return
			}
			failed++
		}
		t.Error("the subscription has ended")
	})
}
