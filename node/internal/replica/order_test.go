package replica_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
)

// TestBatchesKeepTheirOrder sends batches of interleaved accounts to the leader, a follower and a replica at the same
// time. Each batch must appear on the chain in its own order, whether or not the blocks have room for all of it.
func TestBatchesKeepTheirOrder(t *testing.T) {
	const rounds, maxBatch, accountsPerNode = 4, 60, testSenders / 3
	for _, blockTxs := range []int{4096, 7} {
		t.Run(fmt.Sprintf("%d transactions per block", blockTxs), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newCluster(t, 3, func(cfg *processor.Config) { cfg.Limits.BlockTxs = blockTxs })
				r := w.start(w.config("replica1"))
				w.ready(r)
				seed, leader := rand.Uint64(), w.Leader()
				var senders sync.WaitGroup
				for n, url := range []string{w.URL(leader), w.URL((leader + 1) % 3), r.url} {
					machine, _ := w.machine() // each sender has its own address, and so is a separate client
					c, err := client.New([]string{url}, client.Options{HTTP: client.NewHTTP(machine.Net.DialContext)})
					if err != nil {
						t.Fatal(err)
					}
					senders.Go(func() {
						defer c.Close()
						random := rand.New(rand.NewPCG(seed, uint64(n)))
						var nonces [accountsPerNode]uint64
						for range rounds {
							batch := make([]*block.Tx, 1+random.IntN(maxBatch))
							for i := range batch {
								a := random.IntN(1 + random.IntN(accountsPerNode)) // some accounts are busier
								batch[i] = w.transfer(fmt.Sprint("sender", n*accountsPerNode+a), nonces[a])
								nonces[a]++
							}
							if got := c.SubmitAll(t.Context(), batch, api.WaitFinal); !executedInOrder(got) {
								t.Errorf("seed %d, %s: the batch was not executed in order: %+v", seed, url, got)
							}
						}
					})
				}
				senders.Wait()
			})
		})
	}
}

func executedInOrder(outcomes []api.Outcome) bool {
	return !slices.ContainsFunc(outcomes, func(o api.Outcome) bool { return o.Err != nil }) &&
		slices.IsSortedFunc(outcomes, func(a, b api.Outcome) int {
			return cmp.Or(cmp.Compare(a.Receipt.Height, b.Receipt.Height), cmp.Compare(a.Receipt.Index, b.Receipt.Index))
		})
}
