package processor

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/catchup/repair"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/reads"
)

// directory opens the data directory of the first node without starting the node. It is closed when the test ends.
func (c *testCluster) directory() (*blockstore.Store, *statemachine.Executor) {
	c.t.Helper()
	store, err := blockstore.Open(blockstore.Options{Dir: c.cfgs[0].DataDir, FS: c.disk})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = store.Close() })
	ex, err := statemachine.New(c.genesis, chain.Ledger())
	if err != nil {
		c.t.Fatal(err)
	}
	return store, ex
}

// TestReadPrunedState verifies that a client is told to retry if the state that it reads is pruned during a
// long read. Data that is missing from a recent state must be reported as corruption instead.
func TestReadPrunedState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		_, ex := c.directory()
		genesis, old, err := ex.Genesis(nil)
		if err != nil {
			t.Fatal(err)
		}
		st := old
		reader := func() *reads.Reader {
			final := execution.NewFinalChain(nil, genesis, st)
			return reads.New(reads.Config{Final: final, Repairer: repair.New(repair.Config{})})
		}
		for nonce := range uint64(20) {
			missing := fmt.Errorf("read state: %w", blockstore.ErrNotFound)
			if nonce < 2 {
				n := reader()
				if told := n.ClientError(old, missing); !errors.Is(told, missing) {
					t.Errorf("at height %d: %v", st.Height(), told)
				}
				wantAPIError(t, n.ClientError(old, fmt.Errorf("proof: %w", blockstore.ErrPruned)), 503,
					api.CodeUnavailable)
			}
			tx, err := ex.Parse(c.transfer(0, nonce, pub(c.users[1]), "1"))
			if err != nil {
				t.Fatal(err)
			}
			if _, st, _, err = ex.Build(st, statemachine.BuildSpec{Proposer: "node1", Term: 1},
				[]*statemachine.Tx{tx}); err != nil {
				t.Fatal(err)
			}
		}
		n := reader()
		wantAPIError(t, n.ClientError(old, fmt.Errorf("read state: %w", blockstore.ErrNotFound)), 503,
			api.CodeUnavailable)
	})
}
