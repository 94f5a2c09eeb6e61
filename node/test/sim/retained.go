package sim

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// blockCheckInterval is how often a blockChecker samples a running node.
const blockCheckInterval = 50 * time.Millisecond

// blockChecker checks that a machine never loses a signed block within its retention period, whether the block is
// served or detached (I22). It samples the store periodically, when a process starts or ends, and before each request
// of the backfill, so that the backfill cannot hide a loss. It is safe for concurrent use.
type blockChecker struct {
	mu     sync.Mutex
	p      *process // nil while no node runs
	final  *execution.FinalChain
	period time.Duration // the retention period of p; 0 means forever

	// last is the previous sample. durable lists the blocks that an fsync is known to have covered. A crash may undo
	// the later writes, because signatures, backfilled blocks and a replica's blocks are written without an fsync.
	last    storeSample
	durable []block.HeightRange
	// times contains the times of the sampled final blocks that are still within the retention period, oldest first.
	times    []blockTime
	restores int // the disk's Restores when the latest process started
}

type blockTime struct {
	height block.Height
	timeMs int64
}

// storeSample describes a store at one instant.
type storeSample struct {
	signed          []block.HeightRange // in ascending order
	tip, checkpoint block.Height
}

func sampleStore(s *blockstore.Store) storeSample {
	read := func() []block.HeightRange {
		last, _ := s.SignerRecord()
		return append(s.DetachedRanges(), block.HeightRange{From: max(s.Base(), 1), To: last})
	}
	for {
		signed := read()
		tip, _ := s.Tip()
		checkpoint, _ := s.Checkpoint()
		if slices.Equal(signed, read()) { // otherwise a write came between the calls
			return storeSample{signed, tip, checkpoint.Height}
		}
	}
}

// attach starts checking process p, which has just opened its data directory.
func (b *blockChecker) attach(p *process, final *execution.FinalChain, period time.Duration) {
	p.m.checkEvents(final.Store())
	b.mu.Lock()
	defer b.mu.Unlock()
	if p.isDead() {
		return
	}
	if restores := p.disk.Restores(dataDir); restores != b.restores {
		b.restores, b.durable, b.times = restores, nil, nil
	}
	b.p, b.final, b.period = p, final, period
	b.last = storeSample{signed: b.durable}
	b.checkLocked()
}

// watch checks p periodically. The returned function stops the checks.
func (b *blockChecker) watch(p *process) (stop func()) {
	ctx, cancel := context.WithCancel(p.ctx)
	go func() {
		for wait.Sleep(ctx, blockCheckInterval) {
			b.check()
		}
	}()
	return func() {
		cancel()
		b.detach(p)
	}
}

// detach checks p for the last time.
func (b *blockChecker) detach(p *process) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.p == p {
		b.checkLocked()
		b.p, b.final = nil, nil
	}
}

// reset permits the loss of all blocks of a stopped node.
func (b *blockChecker) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.durable, b.times = nil, nil
}

// stored returns the signed blocks that the machine stores, or stored when its latest process ended.
func (b *blockChecker) stored() block.HeightSet {
	b.check()
	b.mu.Lock()
	defer b.mu.Unlock()
	return block.NewHeightSet(b.last.signed...)
}

func (b *blockChecker) check() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.p != nil {
		b.checkLocked()
	}
}

func (b *blockChecker) checkLocked() {
	m := b.p.m
	m.c.highest.Store(max(m.c.highest.Load(), uint64(b.final.Height())))
	now := sampleStore(b.final.Store())
	expired := block.HeightRange{To: b.retainFrom() - 1}
	if lost := block.NewHeightSet(b.last.signed...).Subtract(expired).Subtract(now.signed...); len(lost) > 0 {
		m.c.reportProblem("I22: %s lost the final blocks %v, and now stores %v", m.id, lost, now.signed)
	}
	// The writes of a killed process no longer reach the machine's disk.
	if !b.p.isDead() {
		// A checkpoint requires an fsync, and so does a new block on a processor.
		if now.checkpoint != b.last.checkpoint || m.config != nil && now.tip != b.last.tip {
			b.durable = b.last.signed
		}
		b.last = now
	}
	b.durable = block.NewHeightSet(b.durable...).Subtract(expired)
}

// checkEvents checks that every final block that the machine serves is stored with the events that its header commits
// to (I22). It runs when a process starts and at the end of a run, because the store must stay open meanwhile.
func (m *machine) checkEvents(store *blockstore.Store) {
	last, _ := store.SignerRecord()
	for h := max(store.Base(), 1); h <= last; h++ {
		// Other errors are caused by pruning, a snapshot install or an injected disk fault.
		_, err := store.Events(h)
		if c, ok := errors.AsType[*blockstore.CorruptionError](err); ok && c.Op == blockstore.OpReadEvents &&
			errors.Is(err, block.ErrMalformed) {
			m.c.reportProblem("I22: %s stores final block %d without its events: %v", m.id, h, err)
			return
		}
	}
}

// checkState checks that the latest checkpoint has all of its state nodes, and that the store has leaked none. The node
// itself would notice a missing one only if it happened to read it.
func (m *machine) checkState(store *blockstore.Store) {
	checkpoint, ok := store.Checkpoint()
	if !ok {
		return
	}
	if err := store.ScanState(checkpoint, func(int) error { return nil }); err != nil {
		m.c.reportProblem("%s stores a corrupt state at height %d: %v", m.id, checkpoint.Height, err)
	}
}

// retainFrom returns a height from which all blocks are within the retention period. It does not ask the node, so that
// a mistake in the node's own calculation is detected too.
func (b *blockChecker) retainFrom() block.Height {
	st := b.final.State()
	if n := len(b.times); n == 0 || st.Height() > b.times[n-1].height {
		b.times = append(b.times, blockTime{st.Height(), st.TimeMs()})
	}
	if b.period == 0 {
		return 1
	}
	for b.times[0].timeMs < b.times[len(b.times)-1].timeMs-b.period.Milliseconds() {
		b.times = b.times[1:]
	}
	return max(b.times[0].height, 1)
}
