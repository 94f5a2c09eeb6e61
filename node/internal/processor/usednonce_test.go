package processor

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// gapCluster is a cluster in which one node has a detached range, and the others have pruned the start of its gap.
type gapCluster struct {
	*testCluster
	away int       // the node with the gap
	lost *block.Tx // a payment of 7 in a block that no node stores anymore
}

func (c *gapCluster) payment(nonce uint64) *block.Tx {
	return c.transfer(3, nonce, pub(testKey(77)), "7")
}

func newGapCluster(t *testing.T, tune func(*Config)) *gapCluster {
	t.Helper()
	cluster, lead := running(t, 3, tune)
	c, other := &gapCluster{testCluster: cluster, away: (lead + 1) % 3}, (lead+2)%3
	c.pay(lead, 3)
	c.follows(c.away, 3)
	c.stop(c.away)
	c.lost = c.payment(0)
	if _, err := finally(within(t), c.nodes[lead], c.lost); err != nil {
		t.Fatal(err)
	}
	c.pay(lead, 21)
	c.pruneBelow(8, lead, other)
	c.stopAll() // the restart clears the blocks in memory
	c.startAll()
	for i := range c.nodes {
		c.follows(i, 25)
	}
	if detached := c.nodes[c.away].store.DetachedRanges(); len(detached) != 1 {
		t.Fatalf("the detached ranges are %v", detached)
	}
	return c
}

// resendLost resends the lost payment and, as a client would, signs it again after bad_nonce. It returns the
// recipient's balance and the client's error.
func (c *gapCluster) resendLost() (string, error) {
	c.t.Helper()
	n := c.nodes[c.away]
	_, outcome := finally(within(c.t), n, c.lost)
	if client.IsCode(outcome, api.CodeBadNonce) {
		_, outcome = finally(within(c.t), n, c.payment(1))
	}
	account, err := n.Account(within(c.t), pub(testKey(77)), false)
	if err != nil {
		c.t.Fatal(err)
	}
	return account.Balances[chain.NativeAsset], outcome
}

// A follower cannot repair a signature that the other members have pruned. That must not keep any node from concluding
// that an older receipt is gone.
func TestNonceSearchNeedsNoSignature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const unsigned = 6
		c, _ := filled(t, 3, 25, nil)
		old := c.finals(0, 1)[1].Block.Txs[0]
		synctest.Wait() // let the checkpoints finish
		c.stopAll()
		for i, base := range []block.Height{unsigned + 1, unsigned + 1, unsigned - 1} {
			c.start(i) // alone, so that it cannot backfill
			c.pruneBelow(base, i)
			c.stop(i)
		}
		c.corrupt(2, func(db *pebble.DB) error { return db.Delete(at('s', unsigned), pebble.Sync) })
		c.start(0, 1)
		c.lead(0)
		c.start(2)
		c.pay(2, 1)
		time.Sleep(5 * time.Second) // lets all nodes connect
		for i, n := range c.nodes {
			if _, err := n.Submit(within(t), old); !client.IsCode(err, api.CodeReceiptGone) {
				t.Errorf("node %d: got %v, want %s", i, err, api.CodeReceiptGone)
			}
		}
		if _, err := c.nodes[2].store.Final(unsigned); !blockstore.IsCorruption(err) {
			t.Errorf("the signature should still be missing, but the block is read with %v", err)
		}
	})
}

func TestPaymentInGapPaysOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGapCluster(t, nil)
		if paid, err := c.resendLost(); paid != "7" || !client.IsCode(err, api.CodeReceiptGone) {
			t.Errorf("a payment of 7 gave the receiver %s: %v", paid, err)
		}
		// The detached range can never be linked, so it does not cause retryable errors.
		for _, n := range c.nodes {
			if _, found, err := n.Receipt(within(t), c.lost.Hash()); found || err != nil {
				t.Errorf("receipt: %v, %v", found, err)
			}
			if _, err := n.Final(within(t), 2); !errors.Is(err, apierror.ErrNotFound) {
				t.Errorf("block: %v", err)
			}
		}
		// A member that is down may have imported the blocks.
		c.stop((c.away + 1) % 3)
		c.pay(c.away, 1)
		_, err := c.nodes[c.away].Final(within(t), 2)
		wantAPIError(t, err, 503, api.CodeUnavailable)
		_, err = c.nodes[c.away].Submit(within(t), c.lost)
		wantAPIError(t, err, 504, api.CodeUnknownOutcome)
	})
}

// TestConflictWithoutFullHistory verifies that a conflict over a recently used nonce gets bad_nonce, even though every
// member has restarted since, and has pruned or has a gap.
func TestConflictWithoutFullHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGapCluster(t, nil)
		for _, n := range c.nodes {
			const belowSnapshot = 10
			for _, nonce := range []uint64{belowSnapshot, c.nonce - 1} {
				_, err := finally(within(t), n, c.transfer(0, nonce, pub(c.users[2]), "2"))
				wantAPIError(t, err, 409, api.CodeBadNonce)
			}
		}
	})
}
