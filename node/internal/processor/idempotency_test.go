package processor

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
)

// payer is the user who sends the keyed payments in these tests.
const payer = 3

// keyedPayment returns a payment of 7 with an idempotency key.
func (c *testCluster) keyedPayment(nonce uint64, key string) *block.Tx {
	c.t.Helper()
	message := fmt.Appendf(nil, `{"type":"transfer","to":"%s","asset":"native","amount":"7"}`, pub(c.users[1]))
	tx, err := client.Draft{
		Chain: client.Chain{ID: "test"}, Nonce: nonce, IdempotencyKey: key, Messages: []json.RawMessage{message},
	}.Sign(c.users[payer])
	if err != nil {
		c.t.Fatal(err)
	}
	return tx
}

// payWithKey submits a keyed payment to node i, and returns its receipt.
func (c *testCluster) payWithKey(i int, nonce uint64, key string) api.Receipt {
	c.t.Helper()
	r, err := finally(within(c.t), c.nodes[i], c.keyedPayment(nonce, key))
	if err != nil {
		c.t.Fatalf("pay %q: %v", key, err)
	}
	return r
}

func isRecordOf(record *api.KeyRecord, r api.Receipt) bool {
	return record != nil && record.Hash == r.Hash && record.Height == r.Height && record.Index == r.Index &&
		!record.Canceled
}

func wantKeyUsed(t *testing.T, err error, by api.Receipt) {
	t.Helper()
	wantAPIError(t, err, http.StatusConflict, api.CodeKeyUsed)
	if e, _ := errors.AsType[*api.Error](err); !isRecordOf(e.Record, by) {
		t.Errorf("the record is %+v, but the receipt was %+v", e.Record, by)
	}
}

// lookUpKey requests the record of one of the payer's keys from node i. escapedKey may be followed by a query.
func (c *testCluster) lookUpKey(i int, escapedKey string) (status int, lookup api.KeyLookup) {
	c.t.Helper()
	//nolint:noctx // ends with the node
	resp, err := c.http.Get(fmt.Sprint(c.url(i), "/v1/accounts/", pub(c.users[payer]), "/idempotency-keys/", escapedKey))
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close() //nolint:errcheck // read to its end
	if err := json.NewDecoder(resp.Body).Decode(&lookup); err != nil {
		c.t.Fatal(err)
	}
	return resp.StatusCode, lookup
}

// TestUsedKeyOnEveryNode verifies that the leader and the followers return the record for a retry, and the receipt for
// the original bytes.
func TestUsedKeyOnEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		paid := c.payWithKey(lead, 0, "order")
		for i, n := range c.nodes {
			_, err := finally(within(t), n, c.keyedPayment(1, "order"))
			wantKeyUsed(t, err, paid)
			if again := c.payWithKey(i, 0, "order"); again != paid {
				t.Errorf("the same bytes got the receipt %+v, want %+v", again, paid)
			}
			_, err = n.DryRun(within(t), c.keyedPayment(1, "order"))
			wantKeyUsed(t, err, paid)
		}
		c.payWithKey(lead, 1, "the retries have not used a nonce")
	})
}

// TestUsedKeysBehindANonceGap verifies that a batch of retries gets all its records in one round, although the first
// rejection leaves a gap in the nonces.
func TestUsedKeysBehindANonceGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		const orders = 100 // more than may wait for a missing nonce
		var paid []api.Receipt
		var batch []*block.Tx
		for i := range uint64(orders) {
			paid = append(paid, c.payWithKey(lead, i, fmt.Sprint(i)))
			batch = append(batch, c.keyedPayment(orders+i, fmt.Sprint(i)))
		}
		batch = append(batch, c.keyedPayment(2*orders, "unused"))
		for i, n := range c.nodes {
			c.follows(i, orders)
			started := time.Now()
			outcomes := n.SubmitAll(within(t), batch, api.WaitFinal)
			if took, limit := time.Since(started), c.cfgs[i].Limits.AheadWait; took >= limit {
				t.Errorf("the batch took %v, so it waited for the missing nonce", took)
			}
			for k, r := range paid {
				wantKeyUsed(t, outcomes[k].Err, r)
			}
			wantBadNonce(t, outcomes[orders].Err, orders)
		}
	})
}

// TestUsedKeyWaitsForFinality verifies that a leader does not report a record from a block that is never committed.
func TestUsedKeyWaitsForFinality(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		c.pay(lead, 1)
		c.isolate(lead, true)
		batch := []*block.Tx{c.keyedPayment(0, "order"), c.keyedPayment(1, "order"), c.keyedPayment(2, "order")}
		done := make(chan []api.Outcome, 1)
		ctx := within(t)
		go func() { done <- c.nodes[lead].SubmitAll(ctx, batch, api.WaitFinal) }()

		// The majority gives the first nonce to a different transaction, which does not use the key.
		other := (lead + 1) % 3
		if _, err := finally(ctx, c.nodes[other], c.transfer(payer, 0, pub(c.users[2]), "1")); err != nil {
			t.Fatal(err)
		}
		c.isolate(lead, false)
		outcomes := <-done
		wantAPIError(t, outcomes[0].Err, http.StatusConflict, api.CodeBadNonce)
		if outcomes[1].Err != nil {
			t.Fatalf("the second transaction got %v, want a receipt", outcomes[1].Err)
		}
		wantKeyUsed(t, outcomes[2].Err, outcomes[1].Receipt)
	})
}

// TestKeyRecordOutlivesItsBlock verifies that a retry gets the record from a leader that has pruned the payment's
// block, from a leader that has installed a snapshot, and from a leader that has imported an exported state.
func TestKeyRecordOutlivesItsBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		synced, imported := (lead+1)%3, (lead+2)%3
		paid := c.payWithKey(lead, 0, "order")
		retryOn := func(i int) {
			t.Helper()
			c.lead(i)
			_, err := finally(within(t), c.nodes[i], c.keyedPayment(1, "order"))
			wantKeyUsed(t, err, paid)
		}
		c.pay(lead, 30)
		c.pruneBelow(10, 0, 1, 2)
		c.stopAll() // the restart clears the blocks in memory
		c.startAll()
		c.pruneBelow(10, 0, 1, 2) // a node may have backfilled them from another node's memory before it stopped
		retryOn(lead)
		_, err := finally(within(t), c.nodes[lead], c.keyedPayment(0, "order"))
		wantAPIError(t, err, http.StatusGone, api.CodeReceiptGone)

		c.stop(synced)
		c.fresh(synced)
		c.start(synced)
		c.caughtUp(synced, 31)
		retryOn(synced)

		file := c.export(synced, true)
		c.stop(imported)
		c.importInto(imported, file, true)
		c.start(imported)
		retryOn(imported)
	})
}

func TestKeyLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 1, nil)
		account := pub(c.users[payer])
		wantProof := func(l api.KeyLookup, key string, value []byte) {
			t.Helper()
			if err := l.Proof.Verify(c.genesisHash(), c.genesis.Signers()); err != nil ||
				string(l.Proof.Key) != string(statemachine.KeyRecordKey(account, key)) ||
				string(l.Proof.Value) != string(value) || l.Proof.Header.Height != l.Height {
				t.Errorf("%q: the proof is %+v: %v", key, l.Proof, err)
			}
		}
		longest := strings.Repeat("k", statemachine.MaxIdempotencyKeyBytes)
		for nonce, key := range []string{"order-17", "shop/17", "/", "a//b/", "..", "é ?#%+\x00", longest} {
			paid := c.payWithKey(lead, uint64(nonce), key)
			status, l := c.lookUpKey(lead, strings.ReplaceAll(url.PathEscape(key), ".", "%2E")+"?proof=1")
			if status != http.StatusOK || !isRecordOf(l.Record, paid) || l.IdempotencyKey != key ||
				l.Account != block.Key(account) {
				t.Fatalf("%q: status %d, %+v", key, status, l)
			}
			wantProof(l, key, l.Record.Encode())
		}
		status, l := c.lookUpKey(lead, "unused?proof=1")
		if status != http.StatusOK || l.Record != nil {
			t.Fatalf("an unused key: status %d, %+v", status, l)
		}
		wantProof(l, "unused", nil)
		if _, l := c.lookUpKey(lead, "shop/17?consistency=local"); l.Record == nil || l.Proof != nil {
			t.Errorf("an unescaped slash, without a proof: %+v", l)
		}
		for _, invalid := range []string{"", longest + "k", "%FF", "order-17?proof=2"} {
			if status, _ := c.lookUpKey(lead, invalid); status != http.StatusBadRequest {
				t.Errorf("%q: status %d", invalid, status)
			}
		}
	})
}
