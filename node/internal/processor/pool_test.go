package processor

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/internal/execution"
)

// TestLeaderBeginsWithAnEmptyPool verifies that a new leader drops the transactions left in its pool from an earlier
// term. Another leader may have rejected them in the meantime.
func TestLeaderBeginsWithAnEmptyPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		n, err := New(c.cfgs[0])
		if err != nil {
			t.Fatal(err)
		}
		tx, err := n.ex.Parse(c.transfer(1, 0, pub(c.users[2]), "1"))
		if err != nil {
			t.Fatal(err)
		}
		if err := n.engine.Add(tx, execution.Attempt{}, 0); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		tn := &testNode{Node: n, cancel: cancel, done: make(chan error, 1)}
		go func() { tn.done <- n.Run(ctx) }()
		c.nodes[0] = tn
		c.leader()
		c.pay(0, 2)
		_, included, err := n.finals.Receipt(tx.Hash())
		if left, _ := n.engine.PoolSize(); included || err != nil || left != 0 {
			t.Errorf("included: %v, %v, %d left in the pool", included, err, left)
		}
	})
}
