package main

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

const (
	senders = 512
	// maxUnsyncedBlocks is how far execution may run ahead of the disk.
	maxUnsyncedBlocks = 4
	// fillEntries is the number of entries that [leader.fill] adds at once.
	fillEntries = 20_000
)

// leader builds and stores blocks.
type leader struct {
	options
	settings  settings.Sections
	workload  workload
	executor  *statemachine.Executor
	processor ed25519.PrivateKey
	senders   []ed25519.PrivateKey
	random    *rand.Rand

	store    *blockstore.Store
	state    *statemachine.State
	frozenAt block.Height // height of the latest state that was marked for a checkpoint
	executed int          // number of transfers
	misses   atomic.Int64 // number of state nodes read from the store since the last restart

	upstream *blockstore.Store // if set, this node is a follower, and applies the blocks in that store
	elapsed  time.Duration     // how long the latest block took to build or to apply
}

func newLeader(o options) (_ *leader, err error) {
	l := &leader{
		options: o, settings: settings.Default(), workload: transfers{}, processor: newKey(senders),
		random: rand.New(rand.NewPCG(1, 2)),
	}
	if o.cacheMiB > 0 {
		l.settings.Limits.StateCacheBytes = o.cacheMiB << 20
	}
	tuneMemory(&l.settings.Limits)
	if o.rowBytes > 0 {
		l.workload = newRowUpdates(o.rowBytes)
	}
	funds := map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1 << 40)}
	genesis := &chain.Genesis{
		ChainID: "bench", ChainVersion: l.workload.app().Version, Created: time.Unix(1_700_000_000, 0).UTC(),
		Processor: chain.Processor{PublicKey: publicKey(l.processor)},
		Balances:  map[chain.PublicKey]map[string]chain.Amount{account(0): funds},
	}
	for i := range uint64(senders) {
		l.senders = append(l.senders, newKey(i))
		genesis.Balances[publicKey(l.senders[i])] = funds
	}
	if l.executor, err = statemachine.New(genesis, l.workload.app()); err != nil {
		return nil, err
	}
	return l, l.openStore()
}

func newKey(i uint64) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(binary.BigEndian.AppendUint64(make([]byte, ed25519.SeedSize-8), i))
}

func publicKey(key ed25519.PrivateKey) chain.PublicKey {
	return chain.PublicKey(key[ed25519.SeedSize:])
}

func (l *leader) openStore() error {
	store, err := blockstore.Open(blockstore.Options{
		Dir: l.dir, CacheBytes: int64(l.settings.Limits.StoreCacheBytes), Logger: zerolog.Nop(),
	})
	if err == nil {
		l.store = store
	}
	return err
}

// Node implements [merkle.NodeStore], and counts the reads.
func (l *leader) Node(id merkle.NodeID) ([]byte, error) {
	l.misses.Add(1)
	return l.store.Node(id)
}

// fill stores block 0, and adds the workload's entries directly to its state, which is much faster than executing them.
func (l *leader) fill(ctx context.Context) error {
	genesis, state, err := l.executor.Genesis(l, l.settings.MapOptions()...)
	if err != nil {
		return err
	}
	if err := l.store.Write(blockstore.Batch{Append: []*block.Block{genesis}}); err != nil {
		return err
	}
	m := state.Map()
	value, _, err := m.Get(l.workload.stateKey(0))
	if err != nil {
		return err
	}
	changes := make([]merkle.Change, l.accounts)
	for i := range changes {
		changes[i] = merkle.Change{Key: l.workload.stateKey(uint64(i)), Value: value}
	}
	slices.SortFunc(changes, func(a, b merkle.Change) int { return bytes.Compare(a.Key, b.Key) })
	for part := range slices.Chunk(changes, fillEntries) {
		if m, err = m.Update(part); err == nil && m.Frozen() {
			err = l.saveState(ctx, m, 0, genesis.Hash())
		}
		if err != nil {
			return err
		}
	}
	return l.saveState(ctx, m.Freeze(), 0, genesis.Hash())
}

// restart reopens the store, and loads the latest checkpoint with an empty cache.
func (l *leader) restart() error {
	if err := l.store.Close(); err != nil {
		return err
	}
	if err := l.openStore(); err != nil {
		return err
	}
	waitUntilIdle()
	cp, _ := l.store.Checkpoint()
	b, err := l.store.Block(cp.Height)
	if err != nil {
		return err
	}
	l.misses.Store(0)
	l.state, err = statemachine.LoadState(l, cp.Root, cp.RootNode, cp.Height, cp.Hash, b.Header.TimeMs,
		l.settings.MapOptions()...)
	return err
}

// saveState writes a checkpoint, prunes, and reclaims the space of pruned states.
func (l *leader) saveState(ctx context.Context, m *merkle.Map, height block.Height, hash block.Hash) error {
	_, err := l.store.SaveState(ctx, m, height, hash)
	for more := true; more && err == nil; {
		more, err = l.store.PruneState(l.settings.State.Keep, height)
	}
	if err == nil {
		err = l.store.ReclaimState(ctx, false)
	}
	if err != nil || !l.prune || height == 0 {
		return err
	}
	for more := true; more; {
		if more, err = l.store.PruneBlocks(height); err != nil {
			return err
		}
	}
	disk, err := l.store.DiskUsage()
	fmt.Printf("store after %d transfers: %d MiB\n", int(height)*l.perTx*l.blockTxs, disk.StoreBytes>>20)
	return errors.Join(err, l.store.ReclaimSpace())
}

// executeUntil appends blocks until done returns true, and then waits for all of the work that they have caused.
func (l *leader) executeUntil(ctx context.Context, done func() bool) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	frozen, saved := make(chan *statemachine.State), make(chan struct{})
	go func() {
		defer close(saved)
		for state := range frozen {
			if err := l.saveState(ctx, state.Map(), state.Height(), state.BlockHash()); err != nil {
				fail(err)
			}
		}
	}()
	unsynced := make(chan struct{}, maxUnsyncedBlocks)
	for !done() && ctx.Err() == nil {
		unsynced <- struct{}{}
		// After a failed write, the write at the end of this function fails too.
		if err := l.appendBlock(func(error) { <-unsynced }); err != nil {
			fail(err)
		} else if l.state.Map().Frozen() {
			l.frozenAt = l.state.Height()
			frozen <- l.state
		}
	}
	close(frozen)
	<-saved
	err := l.store.Write(blockstore.Batch{})
	waitUntilIdle()
	return errors.Join(context.Cause(ctx), err)
}

// checkpointNearlyDue reports whether the state is about to reach one of the thresholds for a checkpoint.
func (l *leader) checkpointNearlyDue() bool {
	const margin = 2 // blocks
	blocks, size := int64(l.state.Height()-l.frozenAt), l.state.Map().NewBytes()
	if blocks == 0 {
		return false
	}
	result := l.state.Result()
	next := merkle.Interval{ // block times do not advance here
		Height: uint64(l.state.Height()) + 1, Blocks: uint64(blocks) + 1,
		ResultBytes: (blocks + margin) * int64(len(result.WriteSet)+result.Events.Size()),
	}
	return size+margin*size/blocks >= int64(l.settings.CheckpointBytes()) || l.settings.State.IsCheckpointDue(next)
}

// buildBlock builds the next block from new transactions.
func (l *leader) buildBlock() (_ *block.Block, _ *statemachine.State, err error) {
	txs := make([]*statemachine.Tx, l.blockTxs)
	for i := range txs {
		if txs[i], err = l.executor.Parse(l.nextTx()); err != nil {
			return nil, nil, err
		}
	}
	spec := statemachine.BuildSpec{Proposer: "node1", Term: 1, NowMs: 1_800_000_000_000}
	start := time.Now()
	b, next, results, err := l.executor.Build(l.state, spec, txs)
	l.elapsed = time.Since(start)
	for _, r := range results {
		if r.Outcome != statemachine.OutcomeIncluded {
			return nil, nil, fmt.Errorf("a transaction was not included: %+v", r)
		}
	}
	return b, next, err
}

// applyBlock executes the next block of the upstream store.
func (l *leader) applyBlock() (*block.Block, *statemachine.State, error) {
	b, err := l.upstream.Block(l.state.Height() + 1)
	if err != nil {
		return nil, nil, err
	}
	start := time.Now()
	next, err := l.executor.Apply(l.state, b)
	l.elapsed = time.Since(start)
	return b, next, err
}

// appendBlock executes, stores and signs the next block. It calls synced once the block is durable.
func (l *leader) appendBlock(synced func(error)) error {
	execute := l.buildBlock
	if l.upstream != nil {
		execute = l.applyBlock
	}
	b, next, err := execute()
	if err != nil {
		return err
	}
	h, hash := b.Header.Height, b.Hash()
	l.store.Enqueue(blockstore.Batch{Append: []*block.Block{b}, Results: []block.Result{next.Result()}}, synced)
	l.store.Enqueue(blockstore.Batch{
		Commit: &blockstore.Commit{Height: h, Hash: hash, CTerm: 1, From: h}, NoSync: true,
		Signed: []blockstore.Signed{{Height: h, Hash: hash, Signature: block.Sign(l.processor, hash)}},
	}, nil)
	l.state = next
	return nil
}

// nextTx returns a transaction that changes random entries. The senders take turns.
func (l *leader) nextTx() *block.Tx {
	const envelopeBytes, messageBytes = 160, 130
	sent := l.executed / l.perTx
	key := l.senders[sent%senders]
	payload := fmt.Appendf(make([]byte, 0, envelopeBytes+messageBytes*l.perTx),
		`{"chain_id":"bench","public_key":"%s","nonce":%d,"messages":[`, publicKey(key), sent/senders)
	for range l.perTx {
		payload = append(l.workload.appendMessage(payload, l.random.Uint64N(uint64(l.accounts))), ',')
	}
	l.executed += l.perTx
	return block.SignTx(key, append(payload[:len(payload)-1], "]}"...))
}
