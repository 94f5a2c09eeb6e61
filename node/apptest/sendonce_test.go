package apptest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// newFundedCluster returns three nodes on which Ann has a balance of 1000. Call it in a synctest bubble.
func newFundedCluster(t *testing.T) *Cluster {
	t.Helper()
	return NewCluster(t, 3, chain.Ledger(), Options{Virtual: true, Balances: Balances{"ann": {"native": 1000}}})
}

func bobTransfer(amount int) json.RawMessage {
	return fmt.Appendf(nil, `{"type":"transfer","to":"%s","asset":"native","amount":"%d"}`, Account("bob"), amount)
}

func readAccount(t *testing.T, c *Cluster, name string) client.Account {
	t.Helper()
	id := Account(name)
	account, err := c.Client().Account(t.Context(), id[:])
	if err != nil {
		t.Fatal(err)
	}
	return account
}

// Every used nonce costs a fee, so SendOnce must use exactly one for each key. It must not wait for a missing nonce
// either, which takes 2 s.
func TestSendOnceUsesOneNoncePerKey(t *testing.T) {
	const cancel = 0 // as an amount
	synctest.Test(t, func(t *testing.T) {
		c := newFundedCluster(t)
		for _, step := range []struct {
			name, prefix            string
			orders, amount, senders int
			outcomes                map[string]int
			nonces                  uint64
		}{
			{"a cancellation", "d", 1, cancel, 1, map[string]int{"canceled": 1}, 1},
			{"a payment after the cancellation", "d", 1, 5, 1, map[string]int{"canceled": 1}, 0},
			{"40 orders", "e", 40, 1, 1, map[string]int{"paid": 40}, 40},
			{"the same 40", "e", 40, 1, 1, map[string]int{"paid": 40}, 0},
			{"the same 40 and 40 new orders", "e", 80, 1, 1, map[string]int{"paid": 80}, 40},
			{"another amount", "e", 40, 2, 1, map[string]int{"conflict": 40}, 0},
			{"cancellations after the payments", "e", 40, cancel, 1, map[string]int{"paid": 40}, 0},
			{"two senders with the same 40 orders", "f", 40, 1, 2, map[string]int{"paid": 80}, 40},
			{"20 overdrafts", "g", 20, 5000, 1, map[string]int{"canceled": 20}, 20},
		} {
			before, start := readAccount(t, c, "ann").Nonce, time.Now()
			var mu sync.Mutex
			var calls sync.WaitGroup
			outcomes := map[string]int{}
			for range step.senders {
				sender := c.Client().NewSender(Key("ann"))
				for i := range step.orders {
					calls.Go(func() {
						var outcome string
						if key := fmt.Sprint(step.prefix, i); step.amount == cancel {
							outcome = describeSettlement(sender.Cancel(t.Context(), key))
						} else {
							outcome = describeSettlement(sender.SendOnce(t.Context(), key, bobTransfer(step.amount)))
						}
						mu.Lock()
						defer mu.Unlock()
						outcomes[outcome]++
					})
				}
			}
			calls.Wait()
			took, nonces := time.Since(start), readAccount(t, c, "ann").Nonce-before
			if !maps.Equal(outcomes, step.outcomes) || nonces != step.nonces || took >= 2*time.Second {
				t.Errorf("%s: %v with %d nonces in %v, want %v with %d", step.name, outcomes, nonces, took,
					step.outcomes, step.nonces)
			}
		}
		if got := readAccount(t, c, "bob").Balances["native"]; got != "120" {
			t.Errorf("bob has %s, want 120", got)
		}
	})
}

func describeSettlement(s client.Settlement, err error) string {
	switch {
	case errors.Is(err, client.ErrKeyConflict):
		return "conflict"
	case err != nil:
		return err.Error()
	case s.Canceled:
		return "canceled"
	}
	return "paid"
}

// A client without a sender signs its own transactions. Every node must give it the same responses.
func TestKeyUsedOnEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFundedCluster(t)
		id, err := c.Client().Chain(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			node, err := client.New([]string{c.URL(i)}, client.Options{HTTP: c.HTTP()})
			if err != nil {
				t.Fatal(err)
			}
			defer node.Close()
			nonce := readAccount(t, c, "ann").Nonce
			sign := func(key string, nonce uint64, amount int) *block.Tx {
				tx, err := client.Draft{
					Chain: id, Nonce: nonce, IdempotencyKey: fmt.Sprint(key, i), Messages: []json.RawMessage{bobTransfer(amount)},
				}.Sign(Key("ann"))
				if err != nil {
					t.Fatal(err)
				}
				return tx
			}
			wantUsedBy := func(what string, err error, hash block.Hash, canceled bool) {
				t.Helper()
				refusal, _ := errors.AsType[*client.APIError](err)
				if !client.IsCode(err, api.CodeKeyUsed) || refusal.Record.Hash != hash || refusal.Record.Canceled != canceled {
					t.Errorf("node %d, %s: got %v, want the record of %s", i, what, err, hash)
				}
			}

			first, twin := sign("a", nonce, 5), sign("a", nonce+1, 5)
			twins := node.SubmitAll(t.Context(), []*block.Tx{first, twin}, api.WaitFinal)
			wantUsedBy("in the same request", twins[1].Err, first.Hash(), false)
			if again, err := node.Submit(t.Context(), first); cmp.Or(err, twins[0].Err) != nil || again != twins[0].Receipt {
				t.Errorf("node %d: the same bytes got %+v, and then %+v, %v", i, twins[0], again, err)
			}
			for _, amount := range []int{5, 6} {
				_, err = node.Submit(t.Context(), sign("a", nonce+1, amount))
				wantUsedBy("signed again", err, first.Hash(), false)
			}

			late := sign("b", nonce+2, 5) // the cancellation does not use up this nonce
			canceled, err := c.Sender("ann").Cancel(t.Context(), fmt.Sprint("b", i))
			if err != nil {
				t.Fatal(err)
			}
			_, err = node.Submit(t.Context(), late)
			wantUsedBy("after a cancellation", err, canceled.Hash, true)
		}
		if got := readAccount(t, c, "bob").Balances["native"]; got != "15" {
			t.Errorf("bob has %s, want 15", got)
		}
	})
}

// The lookups return the record in a settlement, even for keys that have a special meaning in a URL.
func TestKeyRecordLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFundedCluster(t)
		ann := Account("ann")
		c.Send("ann", bobTransfer(1)) // a proof needs a signed block
		wantRecord := func(key string, want *client.KeyRecord) {
			t.Helper()
			plain, plainErr := c.Client().KeyRecord(t.Context(), ann[:], key)
			proven, provenErr := c.Client().ProvenKeyRecord(t.Context(), ann[:], key)
			for _, got := range []*client.KeyRecord{plain, proven} {
				if err := errors.Join(plainErr, provenErr); err != nil || (got == nil) != (want == nil) ||
					got != nil && *got != *want {
					t.Errorf("key %q: got %+v, %v, want %+v", key, got, err, want)
				}
			}
		}
		for _, key := range []string{
			"order-1", ".", "..", "/", "a//b/../", "?proof=1#", "%2F", " +\n\x00", "<é&\u2028>", strings.Repeat("k", 64),
		} {
			wantRecord(key, nil)
			settlement, err := c.Sender("ann").SendOnce(t.Context(), key, bobTransfer(1))
			if err != nil || settlement.Canceled {
				t.Fatalf("key %q: got %+v, %v", key, settlement, err)
			}
			wantRecord(key, &settlement.KeyRecord)
		}
	})
}
