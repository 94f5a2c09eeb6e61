package execution

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// finalizer adds committed blocks to the final chain in height order, waiting for each block's signature (PROTOCOL
// R12). It runs on a single goroutine. Its lock guards only the fields that push updates.
type finalizer struct {
	cfg          *Config
	states       *stateCache
	final        *FinalChain
	checkpointer *checkpointer
	events       eventCounter
	wake         chan struct{}

	mu           sync.Mutex
	queue        []finalTask
	targetHeight block.Height // highest height ever queued
	backlog      backlog

	// These fields are used only by the finalizer's goroutine.
	refused  uint64 // the growth limiter's count of refused transactions as of loggedAt
	loggedAt time.Time
}

// finalTask is a committed block that is waiting to be finalized.
type finalTask struct {
	ref        replication.Ref // the hash is zero if block is nil
	generation uint64          // the state cache's generation when the block was committed
	commitTerm core.Term       // term of the commit certificate for exactly this height, or 0 if unknown
	block      *block.Block    // nil if the block must be read from the store
	install    *Snapshot       // set for the block of an installed snapshot, which is already signed
}

func newFinalizer(cfg *Config, states *stateCache, final *FinalChain, c *checkpointer) *finalizer {
	return &finalizer{
		cfg: cfg, states: states, final: final, checkpointer: c, events: newEventCounter(cfg),
		wake: make(chan struct{}, 1),
	}
}

// push queues tasks, which must be in ascending height order. Only the owner loop may call it.
func (f *finalizer) push(tasks ...finalTask) {
	f.mu.Lock()
	f.queue = append(f.queue, tasks...)
	for _, t := range tasks {
		f.targetHeight = max(f.targetHeight, t.ref.Height)
		f.backlog.add(t)
	}
	f.mu.Unlock()
	wait.Wake(f.wake)
}

func (f *finalizer) run(ctx context.Context) {
	for {
		f.mu.Lock()
		queue := f.queue
		f.queue = nil
		f.mu.Unlock()
		for _, t := range queue {
			if ctx.Err() != nil {
				return
			}
			if err := f.finalize(ctx, t); err != nil {
				f.cfg.Owner.Fail(fmt.Errorf("finalize block %v: %w", t.ref, err))
				return
			}
		}
		select {
		case <-f.wake:
		case <-ctx.Done():
			return
		}
	}
}

func (f *finalizer) finalize(ctx context.Context, t finalTask) error {
	if t.install != nil {
		f.publishSnapshot(ctx, t.install)
		return nil
	}
	err := f.publish(ctx, t)
	if errors.Is(err, context.Canceled) || f.states.isStale(t.generation) {
		return nil // the node is stopping, or a snapshot install has replaced the block or its state
	}
	return err
}

// publish checks a committed block, waits for its signature and publishes it.
func (f *finalizer) publish(ctx context.Context, t finalTask) error {
	b, err := f.readOrRepairBlock(ctx, t)
	if err != nil {
		return err
	}
	t.ref.Hash = b.Hash()
	st := f.states.get(t.ref.Hash)
	if st == nil {
		return fmt.Errorf("the block could not be reproduced at startup; %w; %s",
			statemachine.ErrNondeterministic, blockstore.ReinitHint)
	}
	if err := f.cfg.Trusted.Check(t.ref.Height, t.ref.Hash); err != nil {
		return err
	}
	if err := f.cfg.Keys.CheckConfiguredKey(st.Signers(), t.ref.Height); err != nil {
		return err
	}
	replaced := func() bool { return f.states.isStale(t.generation) }
	signature, err := f.cfg.Signatures.Await(ctx, t.ref, st.Signers(), replaced)
	if err != nil || !f.storeSignature(t, signature) {
		return err
	}
	f.final.add(block.Final{Block: b, Signature: signature, CTerm: uint64(t.commitTerm)}, st)
	f.cfg.Signatures.ForgetUpTo(t.ref.Height)
	size := b.Size() + st.ResultBytes()
	f.states.evictBelow(t.ref.Height, size)
	if b.Header.Proposer != f.cfg.ID { // this node's own blocks were already counted in Engine.resolveProposal
		f.cfg.Growth.Charge(time.Now(), time.UnixMilli(b.Header.TimeMs), size)
	}
	f.logGrowthRefusals()
	f.events.add(st.Events())
	f.cfg.Observer.Finalized(b)
	f.checkpointer.maybeSchedule(ctx, st)
	return nil
}

// readOrRepairBlock returns the task's block. It repairs the block first if the stored copy is corrupt.
func (f *finalizer) readOrRepairBlock(ctx context.Context, t finalTask) (*block.Block, error) {
	b := t.block
	if b == nil {
		var err error
		if b, err = f.cfg.Store.Block(t.ref.Height); err != nil && f.cfg.Repairer.RepairNow(ctx, err) {
			b, err = f.cfg.Store.Block(t.ref.Height)
		}
		if err != nil {
			return nil, fmt.Errorf("read block: %w", err)
		}
	}
	if !t.ref.Hash.IsZero() && b.Hash() != t.ref.Hash {
		return nil, fmt.Errorf("local chain contains a different block at this height: %v", b.Hash())
	}
	return b, nil
}

// storeSignature queues a block's signature for writing. It returns false if a snapshot install has replaced the block.
// An install starts a new generation before it queues its own write, so the signature of a replaced block is never
// written after the install.
func (f *finalizer) storeSignature(t finalTask, signature block.Signature) bool {
	batch := blockstore.Batch{
		Signed: []blockstore.Signed{{Height: t.ref.Height, Hash: t.ref.Hash, Signature: signature}}, NoSync: true,
	}
	return f.states.ifCurrent(t.generation, func() {
		f.cfg.Store.Enqueue(batch, func(err error) {
			if err != nil {
				return // a failed write stops the node through the store
			}
			f.final.setStoredHeight(t.ref.Height)
			if signature.IsZero() { // the signature is lost, but an offline member may still have it
				f.cfg.Repairer.Report(blockstore.MissingSignature(t.ref.Height))
			}
		})
	})
}

// logGrowthRefusals logs, at most once a minute, that the growth limit has refused transactions.
func (f *finalizer) logGrowthRefusals() {
	refused := f.cfg.Growth.RefusedCount()
	if refused == f.refused || time.Since(f.loggedAt) < time.Minute {
		return
	}
	f.cfg.Logger.Warn().Uint64("refused", refused-f.refused).
		Msg("chain growth exceeds limits.growth_rate; refusing transactions, largest first")
	f.refused, f.loggedAt = refused, time.Now()
}

// Backpressure limits how far execution may run ahead of the finalizer. This bounds memory use: each executed block
// leaves a state in memory, and the finalizer waits for the checkpointer when states are produced faster than they can
// be written.
//
// The limits cannot cause a deadlock. The finalizer depends only on states that are already in memory, the store, the
// checkpointer and signatures. The winner of an election signs on its owner loop, even during its takeover. None of
// these waits for an engine. A follower may know of commits that the winner does not, but these cover at most the
// blocks that were in flight, and the larger Live limit applies to the blocks above them.
type Backpressure struct {
	// Committed is the maximum number of committed blocks that this node has executed but not yet finalized.
	// CommittedBytes limits the total size of their bodies, not counting the latest block.
	Committed      block.Height
	CommittedBytes int
	// Live replaces Committed as the limit when executing a block that the leader has not committed yet. It is larger
	// because the commit may be waiting for this node, which should then pause only to protect its memory. The byte
	// limit is CommittedBytes scaled by Live/Committed.
	Live block.Height
	// UnwrittenBytes is how much new state may exist only in memory before the finalizer waits for a checkpoint. Zero
	// selects [defaultUnwrittenBytes].
	UnwrittenBytes int64
}

// defaultBackpressure returns limits that suit a machine with a few gigabytes of memory.
func defaultBackpressure() Backpressure {
	return Backpressure{Committed: 256, CommittedBytes: 32 << 20, Live: 8 * 256}
}

// requiredFinalHeight returns the height that has to be final before block h is executed.
func (e *Engine) requiredFinalHeight(h block.Height) block.Height {
	bp := e.cfg.Backpressure
	blocks, bytes := bp.Live, int(bp.Live/max(bp.Committed, 1))*bp.CommittedBytes
	if h <= e.cfg.View.Load().LeaderHeight {
		blocks, bytes = bp.Committed, bp.CommittedBytes
	}
	return e.finalizer.requiredFinalHeight(e.final.Height(), blocks, bytes)
}

// waitForFinalizer blocks until backpressure allows block h to be executed. It returns false if ctx is canceled first.
// The caller must not hold any lock.
func (e *Engine) waitForFinalizer(ctx context.Context, h block.Height) bool {
	_, err := e.final.Wait(ctx, e.requiredFinalHeight(h))
	return err == nil
}

// requiredFinalHeight returns the height that must be final before more blocks are executed, so that the backlog above
// that height stays within the limits blocks and bytes. The latest block is exempt from the byte limit. final is the
// current final height.
func (f *finalizer) requiredFinalHeight(final, blocks block.Height, bytes int) block.Height {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.backlog.drop(final)
	return max(heightBelow(f.targetHeight, blocks), f.backlog.cutoffHeight(bytes))
}

// backlog tracks the sizes of the committed blocks that are not yet final, in ascending height order. Blocks whose
// bodies are not in memory are not counted. It is guarded by the finalizer's lock.
type backlog struct {
	blocks []blockSize
	bytes  int
}

type blockSize struct {
	height block.Height
	bytes  int
}

func (b *backlog) add(t finalTask) {
	if t.block != nil {
		b.blocks = append(b.blocks, blockSize{t.ref.Height, t.block.Size()})
		b.bytes += t.block.Size()
	}
}

// drop removes the blocks up to final.
func (b *backlog) drop(final block.Height) {
	for len(b.blocks) > 0 && b.blocks[0].height <= final {
		b.bytes -= b.blocks[0].bytes
		b.blocks = b.blocks[1:]
	}
}

// cutoffHeight returns the lowest height such that the blocks above it fit in the given number of bytes, or only the
// latest block remains above it. It returns 0 if the whole backlog fits.
func (b *backlog) cutoffHeight(bytes int) block.Height {
	left := b.bytes
	for i := 0; i < len(b.blocks)-1 && left > bytes; i++ {
		if left -= b.blocks[i].bytes; left <= bytes || i == len(b.blocks)-2 {
			return b.blocks[i].height
		}
	}
	return 0
}
