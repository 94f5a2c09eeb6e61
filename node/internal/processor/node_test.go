package processor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// settled checks that all running nodes have the same final chain with valid signatures, and returns its blocks.
func (c *testCluster) settled() []*block.Block {
	c.t.Helper()
	ctx := context.Background()
	var top block.Height
	c.until("all nodes have the same final height", func() bool {
		lo, hi := block.Height(1<<62), block.Height(0)
		for _, n := range c.nodes {
			if n != nil {
				lo, hi = min(lo, n.Latest(ctx)), max(hi, n.Latest(ctx))
			}
		}
		top = hi
		return lo == hi
	})
	var out []*block.Block
	parent := block.Hash{}
	for h := range top + 1 {
		var first *block.Block
		for i, n := range c.nodes {
			if n == nil {
				continue
			}
			var f block.Final
			c.until("the store serves the block", func() bool {
				var err error
				f, err = n.Final(ctx, h)
				return err == nil
			})
			if h > 0 && !block.VerifySignature(pubKey(c.proc), f.Block.Hash(), f.Signature) {
				c.t.Fatalf("node%d: block %d is not signed by the processor", i+1, h)
			}
			if first == nil {
				first = f.Block
			}
			if f.Block.Hash() != first.Hash() || f.Block.Header.Parent != parent {
				c.t.Fatalf("node%d: block %d is %v on %v, want %v on %v",
					i+1, h, f.Block.Hash(), f.Block.Header.Parent, first.Hash(), parent)
			}
		}
		parent = first.Hash()
		out = append(out, first)
	}
	return out
}

// finally submits a transaction, and retries until the response is definitive. Retries are needed because, during a
// leader change, a node may refuse the transaction (503) or report an unknown outcome (504).
func finally(ctx context.Context, n *testNode, tx *block.Tx) (api.Receipt, error) {
	for {
		r, err := n.Submit(ctx, tx)
		if busy, ok := errors.AsType[*api.Error](err); !ok || busy.Status != 503 && busy.Status != 504 {
			return r, err
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return r, err
		}
	}
}

func TestSingleNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 1, nil)
		ctx := within(t)
		tx := c.transfer(0, 0, pub(c.users[1]), "5")
		r, err := finally(ctx, c.nodes[0], tx)
		if err != nil || r.Height != 1 || r.Index != 0 {
			t.Fatalf("%+v %v", r, err)
		}
		c.stop(0)
		c.start(0)
		if again, err := finally(ctx, c.nodes[0], tx); err != nil || again != r {
			t.Fatalf("after a restart the same transaction answers %+v %v, first %+v", again, err, r)
		}
		c.settled()
	})
}

func TestMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := running(t, 1, nil)
		c.pay(0, 1)
		families, err := c.nodes[0].Gatherer().Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]float64{}
		for _, f := range families {
			m := f.Metric[0]
			switch {
			case m.Gauge != nil:
				got[f.GetName()] = m.Gauge.GetValue()
			case m.Counter != nil:
				got[f.GetName()] = m.Counter.GetValue()
			case m.Histogram != nil:
				got[f.GetName()] = float64(m.Histogram.GetSampleCount())
			}
		}
		for name, want := range map[string]float64{
			"baton_height": 1, "baton_leading": 1, "baton_blocks_final_total": 1, "baton_ready": 1,
			"baton_elections_won_total": 1,
			"baton_commit_seconds":      1, "baton_transactions_final_total": 1, "baton_submit_seconds": 1,
			"baton_mempool_transactions": 0, "baton_pending_transactions": 0,
		} {
			if v, ok := got[name]; !ok || v != want {
				t.Errorf("%s is %v (there: %v), want %v", name, v, ok, want)
			}
		}
		for _, name := range []string{
			"baton_fsync_seconds", "baton_store_bytes_total", "baton_disk_store_bytes",
			"baton_disk_journal_bytes_total", "baton_lease_seconds",
		} {
			if got[name] <= 0 {
				t.Errorf("%s is %v, want more than 0", name, got[name])
			}
		}
	})
}
