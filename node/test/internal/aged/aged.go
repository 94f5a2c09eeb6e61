// Package aged gives a stopped test cluster a long chain and a large state, much faster than clients could.
//
// The blocks are genuine: they are executed, signed, and stored with their receipts and events, so a node can replay
// them from genesis. The state is checkpointed and pruned along the way, which scatters its entries over the database
// as long use does. A state that was written all at once is several times cheaper to read.
//
// This package works on open stores. Package node/test/internal/aged/agedcluster applies it to a cluster of real
// processes. It signs blocks without consensus, so it must never be linked into the product.
package aged

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
)

// Options describe the blocks to append. The same options, applied to the same chain, produce the same blocks.
type Options struct {
	// Blocks is the number of blocks to append.
	Blocks int
	// Messages returns the messages of the i-th new block, counting from 0. There must be at least one, and all must
	// succeed. See [Transfers].
	Messages func(i int) []json.RawMessage
	// Sender signs the transactions, each of which contains up to [chain.MaxMessages] messages.
	Sender ed25519.PrivateKey
	// Until is the time of the last new block. Block times are spread evenly between the current tip and Until, so a
	// chain that spans a year requires a genesis that was created a year ago. If Until is zero, time does not advance.
	Until time.Time
	// CheckpointBlocks is the number of blocks between checkpoints. 0 means 1,000, as on a slow chain.
	CheckpointBlocks int
}

// Account returns the i-th account that [Transfers] pays. Nobody has its private key.
func Account(i int) chain.PublicKey { return sha256.Sum256(fmt.Append(nil, "aged account ", i)) }

// Transfers returns an [Options.Messages] function that creates the given number of accounts, evenly spread over the
// given number of blocks. It costs the sender max(blocks, accounts) units of the native asset.
func Transfers(blocks, accounts int) func(int) []json.RawMessage {
	first := func(i int) int { return int(int64(i) * int64(accounts) / int64(blocks)) }
	return func(i int) (messages []json.RawMessage) {
		for a := first(i); a < max(first(i+1), first(i)+1); a++ {
			messages = append(messages, fmt.Appendf(nil, `{"type":"transfer","to":"%s","asset":%q,"amount":"1"}`,
				Account(a), chain.NativeAsset))
		}
		return messages
	}
}

// Grow appends the same final blocks to each store, and signs them with the processor key. The stores must belong to a
// cluster that has elected a leader before, and must all end with the same final block, or with block 0. Grow every
// voter's store before any node starts again. After an error, discard the stores.
func Grow(ctx context.Context, ex *statemachine.Executor, key ed25519.PrivateKey, o Options,
	stores ...*blockstore.Store,
) error {
	g, err := newGenerator(ex, key, o, stores)
	if err != nil {
		return err
	}
	for g.built < o.Blocks {
		blocks, err := g.nextTransactions()
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		for _, txs := range blocks {
			if err := g.build(txs); err != nil {
				return err
			}
			if g.states[0].Map().Frozen() || g.built == o.Blocks {
				if err := g.flush(ctx); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// generator executes the blocks on the first store's state. The other stores only apply the results.
type generator struct {
	Options
	ex     *statemachine.Executor
	key    ed25519.PrivateKey
	stores []*blockstore.Store
	states []*statemachine.State // one per store, because a state reads its Merkle nodes from a particular store
	oldTip block.Header

	nonce uint64
	built int
	batch blockstore.Batch // the blocks since the last checkpoint
}

func newGenerator(ex *statemachine.Executor, key ed25519.PrivateKey, o Options, stores []*blockstore.Store,
) (*generator, error) {
	g := &generator{Options: o, ex: ex, key: key, stores: stores}
	sections := settings.Default()
	sections.State.CheckpointBlocks = cmp.Or(o.CheckpointBlocks, int(sections.State.ShortInterval()))
	height, hash := stores[0].Tip()
	for i, store := range stores {
		_, tip := store.Tip()
		if signed, _ := store.SignerRecord(); tip != hash || signed != height {
			return nil, fmt.Errorf("store %d does not end with final block %d: stop the cluster while it is idle",
				i+1, height)
		}
		st, err := g.load(store, sections.MapOptions())
		if err != nil {
			return nil, fmt.Errorf("store %d: %w", i+1, err)
		}
		g.states = append(g.states, st)
		sections.State.CheckpointBlocks = 1 // the other stores save a state whenever the first store does
	}
	if want := g.states[0].Signers().Latest().PublicKey; block.KeyOf(key) != want {
		return nil, fmt.Errorf("the chain requires processor key %s, not %s", want, block.KeyOf(key))
	}
	tip, err := stores[0].Block(height)
	if err != nil {
		return nil, err
	}
	g.oldTip = tip.Header
	g.nonce, err = g.states[0].Nonce(chain.PublicKey(block.KeyOf(o.Sender)))
	return g, err
}

// load returns the state at the store's tip.
func (g *generator) load(store *blockstore.Store, opts []merkle.Option) (*statemachine.State, error) {
	cp, ok := store.Checkpoint()
	if !ok {
		return nil, errors.New("no state is stored: start the cluster once")
	}
	b, err := store.Block(cp.Height)
	if err != nil {
		return nil, err
	}
	st, err := statemachine.LoadState(store, cp.Root, cp.RootNode, cp.Height, cp.Hash, b.Header.TimeMs, opts...)
	if err != nil {
		return nil, err
	}
	return g.advance(st, store)
}

// advance applies the stored results of all blocks after st.
func (g *generator) advance(st *statemachine.State, store *blockstore.Store) (*statemachine.State, error) {
	tip, _ := store.Tip()
	for st = g.ex.RestoreMerged(st, tip, store); st.Height() < tip; {
		b, err := store.Block(st.Height() + 1)
		if err != nil {
			return nil, err
		}
		if st, _, err = g.ex.Restore(st, b, store); err != nil {
			return nil, err
		}
	}
	return st, nil
}

// nextTransactions returns the transactions of the next few blocks. Parsing them together is cheaper, because their
// signatures are verified in batches.
func (g *generator) nextTransactions() ([][]*statemachine.Tx, error) {
	const batchTxs = 512
	var raw []*block.Tx
	var blockOf []int
	var blocks [][]*statemachine.Tx
	for ; g.built+len(blocks) < g.Blocks && len(raw) < batchTxs; blocks = append(blocks, nil) {
		for messages := range slices.Chunk(g.Messages(g.built+len(blocks)), chain.MaxMessages) {
			tx, err := client.Build(client.Chain{ID: g.oldTip.ChainID}, g.Sender, g.nonce, 0, messages...)
			if err != nil {
				return nil, err
			}
			g.nonce++
			raw, blockOf = append(raw, tx), append(blockOf, len(blocks))
		}
	}
	for i, p := range g.ex.ParseAll(raw) {
		if p.Fault != nil {
			return nil, fmt.Errorf("new block %d: %w", g.built+blockOf[i], p.Fault)
		}
		blocks[blockOf[i]] = append(blocks[blockOf[i]], p.Tx)
	}
	return blocks, nil
}

// build adds a block to the batch, as if the leader that built the old tip had continued.
func (g *generator) build(txs []*statemachine.Tx) error {
	span := float64(g.Until.UnixMilli() - g.oldTip.TimeMs)
	b, st, results, err := g.ex.Build(g.states[0], statemachine.BuildSpec{
		Proposer: cmp.Or(g.oldTip.Proposer, "node1"), Term: max(g.oldTip.Term, 1), Key: g.key,
		NowMs: g.oldTip.TimeMs + int64(float64(g.built+1)/float64(g.Blocks)*span),
	}, txs)
	if err != nil {
		return err
	}
	for _, r := range results {
		if r.Err != nil {
			return fmt.Errorf("new block %d: %w", g.built, r.Err)
		}
		if r.Outcome != statemachine.OutcomeIncluded {
			return fmt.Errorf("new block %d is too large, or requires an oracle response", g.built)
		}
	}
	if b == nil {
		return fmt.Errorf("new block %d has no messages", g.built)
	}
	g.built++
	g.states[0] = st
	g.batch.Append = append(g.batch.Append, b)
	g.batch.Results = append(g.batch.Results, st.Result())
	g.batch.Signed = append(g.batch.Signed,
		blockstore.Signed{Height: st.Height(), Hash: st.BlockHash(), Signature: block.Sign(g.key, st.BlockHash())})
	return nil
}

// flush writes the batch and a checkpoint to all stores.
func (g *generator) flush(ctx context.Context) error {
	errs := make([]error, len(g.stores))
	var wg sync.WaitGroup
	for i, store := range g.stores {
		wg.Go(func() { g.states[i], errs[i] = g.write(ctx, store, g.states[i]) })
	}
	wg.Wait()
	g.batch = blockstore.Batch{}
	return errors.Join(errs...)
}

func (g *generator) write(
	ctx context.Context, store *blockstore.Store, st *statemachine.State,
) (*statemachine.State, error) {
	batch := g.batch
	last := batch.Append[len(batch.Append)-1]
	batch.NoSync = true // the checkpoint makes it durable
	batch.Commit = &blockstore.Commit{
		Height: last.Header.Height, Hash: last.Hash(), From: batch.Append[0].Header.Height,
		CTerm: max(store.Committed().CTerm, last.Header.Term),
	}
	if err := store.Write(batch); err != nil {
		return nil, err
	}
	st, err := g.advance(st, store)
	if err != nil {
		return nil, err
	}
	_, err = store.SaveState(ctx, st.Map(), st.Height(), st.BlockHash())
	for more := true; more && err == nil; {
		more, err = store.PruneState(settings.Default().State.Keep, st.Height())
	}
	return st, err
}
