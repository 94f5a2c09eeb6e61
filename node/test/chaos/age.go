package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/cluster"
	"github.com/baton-ha/baton/node/test/internal/aged"
	"github.com/baton-ha/baton/node/test/internal/aged/agedcluster"
)

// maxAge is the largest --age. Such a chain takes about a quarter of diskBytes.
const maxAge = 1_000_000

// Each block of --age extends the timeouts by these amounts, which leave room for a busy machine.
const (
	recoveryPerBlock = 500 * time.Microsecond // an empty node downloads the state
	backfillPerBlock = 3 * time.Millisecond
	checksPerBlock   = 20 * time.Millisecond
)

// timeout returns base, extended by perBlock for each block of --age.
func (s *settings) timeout(base, perBlock time.Duration) time.Duration {
	return base + time.Duration(s.age)*perBlock
}

// agedChain is the history that --age generates before the load starts. It is empty without that flag.
type agedChain struct {
	blocks []*block.Block // from height 1
	sample []load.Op      // payments whose receipts include their events
}

// agedSender returns the key of the account that sends the generated payments.
func agedSender() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)) }

// generate gives a new cluster n blocks, each of which creates an account. It leaves the nodes stopped.
func (a *agedChain) generate(ctx context.Context, cl *cluster.Cluster, n int) (err error) {
	fmt.Printf("\ngenerating %d blocks and accounts on %d nodes\n", n, len(cl.Nodes))
	if err := agedcluster.Age(ctx, cl.Cluster, config.Program{Name: "baton"}, []chain.App{chain.Ledger()}, aged.Options{
		Blocks: n, Messages: aged.Transfers(n, n), Sender: agedSender(),
	}); err != nil {
		return err
	}
	// The blocks bypassed consensus, so the traces must start after them.
	for _, node := range cl.Nodes {
		if err := os.Remove(node.Trace); err != nil {
			return err
		}
	}
	store, err := blockstore.Open(blockstore.Options{Dir: cl.Nodes[0].Data})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	tip, _ := store.Tip()
	for h := block.Height(1); h <= tip; h++ {
		b, err := store.Block(h)
		if err != nil {
			return err
		}
		a.blocks = append(a.blocks, b)
	}
	return nil
}

// payments returns the generated payments as if they had been acknowledged when the load started. Their receipts
// contain no events.
func (a *agedChain) payments() (ops []load.Op) {
	for _, b := range a.blocks {
		for i, tx := range b.Txs {
			ops = append(ops, acknowledged(client.Receipt{
				Hash: tx.Hash(), Height: b.Header.Height, Index: uint32(i), BlockHash: b.Hash(),
			}))
		}
	}
	return ops
}

func acknowledged(r client.Receipt) load.Op {
	return load.Op{Kind: load.Transfer, Hash: r.Hash, Outcome: load.Done, Receipt: r}
}

// sampleReceipts fetches receipts from evenly spaced blocks, including the first. Call it before any fault.
func (a *agedChain) sampleReceipts(ctx context.Context, cl *cluster.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryLimit)
	defer cancel()
	nodes, err := cl.Sources()
	if err != nil {
		return err
	}
	const sampleSize = 20
	n := min(len(a.blocks), sampleSize)
	for i := range n {
		b := a.blocks[i*len(a.blocks)/n]
		r, err := nodes[0].Client.Receipt(ctx, b.Txs[0].Hash())
		if err != nil {
			return fmt.Errorf("fetch a receipt from block %d: %w", b.Header.Height, err)
		}
		if r.Events == "" {
			return fmt.Errorf("the receipt from block %d contains no events", b.Header.Height)
		}
		a.sample = append(a.sample, acknowledged(r))
	}
	return nil
}

// checkReceipts checks that every node still returns the sampled receipts.
func (a *agedChain) checkReceipts(ctx context.Context, nodes []checker.Source) *checker.Verdict {
	v := checker.CheckOldestReceipts(ctx, a.sample, nodes)
	v.Check = "the nodes still return receipts from before the run, with their events"
	return v
}
