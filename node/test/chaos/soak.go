package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/cluster"
	"github.com/baton-ha/baton/node/test/chaos/internal/nemesis"
	"github.com/baton-ha/baton/node/test/chaos/internal/usage"
	"github.com/baton-ha/baton/node/test/indextest"
)

const (
	// warmUpPayments is the number of transactions that create the accounts. Together they also fill the caches: the
	// state cache, 64 MiB of SQLite pages, 32,768 verified signatures, and the store's memtables. Without a warm-up,
	// their growth would look like a leak for most of an hour.
	warmUpPayments = 60_000
	warmUpBatch    = 100
	warmUpAccounts = 2
	sampleInterval = 5 * time.Second

	soakRetention        = time.Minute
	soakCheckpointBlocks = 100
	// heldBlocks is how many blocks a node may keep beyond its retention period, for checkpoints and backups.
	heldBlocks = 4000
)

// soak holds the extra state of a --soak run. The nodes that it names are never restarted.
type soak struct {
	cl                          *cluster.Cluster
	processor, replica, indexer *localnet.Node
	// archive is a second replica, and the only node that does not prune. The checks read the chain from it.
	archive   *localnet.Node
	accounts  int // how many accounts the warm-up creates
	backups   backups
	usage     usage.Series
	warmUpOps []load.Op
	notes     []string // for the report
}

// newSoak configures a cluster with two replicas and an indexer for a soak run, including backups. It must be called
// before any node starts.
func newSoak(ctx context.Context, cl *cluster.Cluster, accounts int) (*soak, error) {
	s := &soak{
		cl: cl, processor: cl.Nodes[0].Node, replica: cl.Roles[0], archive: cl.Roles[1], indexer: cl.Roles[2],
		accounts: accounts,
	}
	for _, n := range s.sampled() {
		s.usage.Nodes = append(s.usage.Nodes, n.ID)
	}
	store, err := cl.SetUpBackups(ctx)
	s.backups.cl = cl
	s.backups.store = store
	err = errors.Join(err, s.archive.Configure("sync", "mode", "block"))
	for _, n := range s.pruning() {
		n.Env = append(n.Env, fmt.Sprint("BATON_UNSAFE_RETENTION_PERIOD=", soakRetention))
		err = errors.Join(err, n.Configure("state", "checkpoint_blocks", soakCheckpointBlocks))
	}
	s.notes = []string{
		fmt.Sprintf("config of all nodes but %s, which keeps all blocks: retention.period %v, "+
			"state.checkpoint_blocks %d", s.archive.ID, soakRetention, soakCheckpointBlocks),
		fmt.Sprintf("config of all nodes: limits.state_cache_bytes %d", cl.StateCacheBytes),
	}
	return s, err
}

func (s *soak) sampled() []*localnet.Node { return []*localnet.Node{s.processor, s.replica, s.indexer} }

func (s *soak) pruning() []*localnet.Node {
	return append(slices.Clone(s.cl.Cluster.Nodes), s.replica, s.indexer)
}

// sample records resource usage until ctx is done. It also writes each sample to a file immediately, so that the
// samples survive a crash.
func (s *soak) sample(ctx context.Context, start time.Time, file string) (err error) {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	for {
		for _, n := range s.sampled() {
			asking, cancel := context.WithTimeout(ctx, sampleInterval)
			metrics, err := n.Get(asking, "/metrics")
			cancel()
			if err != nil {
				continue // the node is paused or cut off
			}
			sample, err := usage.Parse(n.ID, time.Since(start).Seconds(), string(metrics))
			if err != nil {
				return err
			}
			s.usage.Samples = append(s.usage.Samples, sample)
			if err := json.NewEncoder(f).Encode(sample); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(sampleInterval):
		}
	}
}

// warmUp creates the accounts and takes the first backup. The payer is an account that the load generator leaves idle.
// Call it before the load starts: the warm-up saturates the machine, which would distort the load's latencies and its
// clients' hedging delays.
func (s *soak) warmUp(ctx context.Context, l *load.Load) error {
	fmt.Printf("creating %d accounts\n", s.accounts)
	c, err := client.New(s.cl.URLs(), client.Options{HTTP: s.cl.HTTP, Hedge: 10 * time.Second})
	if err != nil {
		return err
	}
	identity, err := c.Chain(ctx)
	if err != nil {
		return err
	}
	startedAt := time.Now()
	payer := l.Accounts[len(l.Accounts)-warmUpAccounts]
	for first := 0; first < warmUpPayments; first += warmUpBatch {
		txs := make([]*block.Tx, warmUpBatch)
		for i := range txs {
			if txs[i], err = client.Build(identity, payer.Key, uint64(first+i), 0,
				s.warmUpTransfers(first+i)...); err != nil {
				return err
			}
		}
		if err := s.submit(ctx, c, txs, startedAt); err != nil {
			return err
		}
		// Wait for the replicas and the index now and then, or the processors would prune blocks that they still need.
		const waitEvery = 20 * warmUpBatch
		if (first+warmUpBatch)%waitEvery == 0 {
			height := s.warmUpOps[len(s.warmUpOps)-1].Receipt.Height
			if _, err := s.sources(ctx, height); err != nil {
				return err
			}
			if err := s.awaitIndex(ctx, height); err != nil {
				return err
			}
		}
	}
	// The first backup exports the whole warm-up. On two cores, doing that during the first faults delays heartbeats
	// enough to cause elections.
	if err := s.backups.saveLast(ctx); err != nil {
		return fmt.Errorf("take the first backup: %w", err)
	}
	// The checks measure time from the start of the load, so the warm-up's payments get negative times.
	took := time.Since(startedAt)
	for i := range s.warmUpOps {
		s.warmUpOps[i].Call -= took
		s.warmUpOps[i].Return -= took
	}
	s.notes = append(s.notes, fmt.Sprintf("warm-up: %d extra payments created %d accounts in %.0f s", warmUpPayments,
		s.accounts, took.Seconds()))
	return nil
}

// warmUpTransfers returns the messages of the warm-up's nth payment, which pay 1 to each of its share of the accounts.
// If there are fewer accounts than payments, several payments go to the same account.
func (s *soak) warmUpTransfers(n int) (messages []json.RawMessage) {
	first := n * s.accounts / warmUpPayments
	for i := first; i < max((n+1)*s.accounts/warmUpPayments, first+1); i++ {
		to := sha256.Sum256(fmt.Append(nil, "baton/chaos/idle account ", i))
		messages = append(messages, fmt.Appendf(nil, `{"type":"transfer","to":"%x","asset":"native","amount":"1"}`, to))
	}
	return messages
}

// submit sends a batch of the warm-up until all of its payments are final, and records them for the checks.
func (s *soak) submit(ctx context.Context, c *client.Client, txs []*block.Tx, startedAt time.Time) error {
	call := time.Since(startedAt)
	// Retry, because after a leader change a payment may be rejected for a gap in its nonces.
	return localnet.Await(ctx, 3*recoveryLimit, "the warm-up", func() (bool, error) {
		sending, cancel := context.WithTimeout(ctx, recoveryLimit)
		defer cancel()
		for _, o := range c.SubmitAll(sending, txs, api.WaitFinal) {
			if o.Err != nil {
				return false, o.Err
			}
			s.warmUpOps = append(s.warmUpOps, load.Op{
				Kind: load.Transfer, Hash: txs[0].Hash(), Outcome: load.Done, Receipt: o.Receipt,
				Call: call, Return: time.Since(startedAt),
			})
			txs = txs[1:]
		}
		return true, nil
	})
}

// soakFaults executes the plan while sampling resource usage and taking backups.
func (t *testbed) soakFaults(ctx context.Context, plan nemesis.Plan) nemesis.Outcome {
	sampling, stop := context.WithCancel(ctx)
	sampled := make(chan error, 1)
	go func() { sampled <- t.soak.sample(sampling, t.load.StartedAt, filepath.Join(t.s.out, "usage.jsonl")) }()
	var timers sync.WaitGroup
	timers.Go(func() { t.soak.backups.runTimers(sampling) })
	out := nemesis.Run(ctx, t.world, plan)
	t.soak.usage.To = time.Since(t.load.StartedAt).Seconds()
	stop()
	timers.Wait()
	if err := <-sampled; err != nil {
		out.Errors = append(out.Errors, err.Error())
	}
	return out
}

func (s *soak) client(n *localnet.Node) (*client.Client, error) {
	return client.New([]string{n.URL}, client.Options{HTTP: s.cl.HTTP, Signers: s.cl.Genesis.Signers()})
}

// sources waits until the replicas and the indexer reach height, and returns them, starting with the archive.
func (s *soak) sources(ctx context.Context, height client.Height) (all []checker.Source, err error) {
	for _, n := range []*localnet.Node{s.archive, s.replica, s.indexer} {
		if err := localnet.Await(ctx, recoveryLimit, "the last block on "+n.ID, func() (bool, error) {
			var status api.Status
			err := n.GetJSON(ctx, recoveryLimit, "/v1/status", &status)
			return status.Height >= height, err
		}); err != nil {
			return nil, err
		}
		c, err := s.client(n)
		if err != nil {
			return nil, err
		}
		all = append(all, checker.Source{ID: n.ID, Client: c})
	}
	return all, nil
}

// checkPruned checks the pruning nodes against the archive's chain.
func (s *soak) checkPruned(ctx context.Context, c *checker.Chain) *checker.Verdict {
	v := checker.NewVerdict("the other nodes pruned old blocks, and their latest blocks match that chain", "I8 I10")
	retainFrom := c.RetainFrom(soakRetention)
	var ranges []string
	for _, n := range s.pruning() {
		base, err := s.compareBlocks(ctx, n, c)
		if err != nil {
			v.Fail("%s: %v", n.ID, err)
		} else if base <= 1 || base+heldBlocks < retainFrom {
			v.Fail("%s has not pruned block %d of %d", n.ID, base, c.Height)
		}
		ranges = append(ranges, fmt.Sprintf("%s from %d", n.ID, base))
	}
	return v.Describe("%s", strings.Join(ranges, ", "))
}

// compareBlocks verifies the blocks that a node must retain, from the tip backwards. It returns the height of the
// node's oldest block.
func (s *soak) compareBlocks(ctx context.Context, n *localnet.Node, c *checker.Chain) (client.Height, error) {
	genesis, err := checker.GenesisBlock(s.cl.Genesis)
	if err != nil {
		return 0, err
	}
	var status api.Status
	if err := n.GetJSON(ctx, recoveryLimit, "/v1/status", &status); err != nil {
		return 0, err
	}
	node, err := s.client(n)
	if err != nil {
		return 0, err
	}
	var blocks []*client.Block
	for h := max(status.Base, c.RetainFrom(soakRetention)); h <= c.Height; {
		more, err := node.Blocks(ctx, h, 500)
		if err != nil || len(more) == 0 {
			return 0, errors.Join(fmt.Errorf("no block %d", h), err)
		}
		blocks = append(blocks, more...)
		h += client.Height(len(more))
	}
	want := c.Nodes[0].TipHash
	for _, b := range slices.Backward(blocks) {
		if err := b.Verify(genesis.Hash(), c.Signers); err != nil {
			return 0, err
		}
		if b.Hash != want {
			return 0, fmt.Errorf("block %d has hash %s, but the chain has %s", b.Height, b.Hash, want)
		}
		want = b.ParentHash
	}
	return status.Base, nil
}

func (s *soak) database() string { return "sqlite:" + filepath.Join(s.indexer.Data, "index.sqlite") }

// awaitIndex waits until the index starts at block 0 and includes the given height.
func (s *soak) awaitIndex(ctx context.Context, height client.Height) error {
	query := fmt.Sprintf("SELECT height FROM blocks WHERE height IN (0, %d)", height)
	what := fmt.Sprintf("blocks 0 and %d in the index", height)
	return localnet.Await(ctx, recoveryLimit, what, func() (bool, error) {
		rows, err := indextest.Rows(ctx, s.database(), query)
		return len(rows) == 2, err
	})
}

// checkIndex compares all rows of the index with the blocks and events of the archive.
func (s *soak) checkIndex(ctx context.Context, c *checker.Chain) *checker.Verdict {
	v := checker.NewVerdict("each row of the index agrees with the chain, and none is missing", "")
	archive, err := s.client(s.archive)
	if err == nil {
		err = s.awaitIndex(ctx, c.Height)
	}
	if err == nil {
		err = indextest.Audit(ctx, s.database(), archive)
	}
	if err != nil {
		v.Fail("%v", err)
	}
	return v.Describe("%d blocks with %d transactions in SQLite", c.Height, c.Txs)
}

// measureDisks adds the disk usage per transaction to the notes. The nodes must be stopped.
func (s *soak) measureDisks(c *checker.Chain) error {
	s.notes = append(s.notes,
		fmt.Sprintf("disk bytes per transaction (%d transactions in %d blocks):", c.Txs, c.Height))
	for _, n := range append(s.sampled(), s.archive) {
		// Opening the store flushes its write-ahead logs to SSTables. The logs themselves are bounded in size.
		store, err := blockstore.Open(blockstore.Options{Dir: n.Data})
		if err == nil {
			err = store.Close()
		}
		if err != nil {
			return fmt.Errorf("measure the disk of %s: %w", n.ID, err)
		}
		var tables, index, others int
		if err := filepath.Walk(n.Data, func(path string, info fs.FileInfo, err error) error {
			switch {
			case err != nil:
			case filepath.Ext(path) == ".sst":
				tables += int(info.Size())
			case filepath.Ext(path) == ".sqlite":
				index += int(info.Size())
			default:
				others += int(info.Size())
			}
			return err
		}); err != nil {
			return fmt.Errorf("measure the disk of %s: %w", n.ID, err)
		}
		s.notes = append(s.notes, fmt.Sprintf("  %-9s store %4d, index %4d; logs and other files take %d MiB in all",
			n.ID, tables/c.Txs, index/c.Txs, others>>20))
	}
	return nil
}
