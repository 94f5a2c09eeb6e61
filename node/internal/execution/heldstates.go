package execution

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// Limits of [FinalChain.HoldHeight]. Checkpoints are pruned oldest first, so a hold keeps everything on disk that later
// blocks replace. The two durations bound that disk space.
const (
	// HoldIdleTimeout is how long a held height remains readable after it was last read.
	HoldIdleTimeout = 2 * time.Minute
	// HoldLifetime is how long a held height remains readable at most.
	HoldLifetime = 15 * time.Minute
	// MaxHeldHeights is the maximum number of heights that are held at the same time. It exceeds the number of
	// checkpoints that readers can cause within [HoldLifetime], so that one reader cannot easily lock out the others.
	// If the chain writes frequent checkpoints anyway, a single reader can still reach the limit.
	MaxHeldHeights = 512
)

const (
	// heldCacheBytes limits the node cache of a held height. With the chain's cache, a long read would compete for
	// space with the execution of blocks.
	heldCacheBytes = 8 << 20
	// maxOpenHolds is the number of held heights that keep their node cache between two requests.
	maxOpenHolds = 4
	// checkpointPollInterval is how often a caller that waits for a checkpoint repeats its request.
	checkpointPollInterval = 10 * time.Millisecond
)

// ErrTooManyHolds is returned by [FinalChain.HoldHeight] while [MaxHeldHeights] other heights are held.
var ErrTooManyHolds = errors.New("too many heights are held")

// heldStates tracks the checkpoints that clients are reading. It is safe for concurrent use.
type heldStates struct {
	mu       sync.Mutex
	byHeight map[block.Height]heldState
	// open contains the states of the holds that were read most recently, the latest one last.
	open []*statemachine.State
}

type heldState struct {
	checkpoint blockstore.Checkpoint
	timeMs     int64     // the time of the checkpoint's block, which may be pruned during the hold
	since      time.Time // when the hold was last requested
	lastRead   time.Time
}

// expire releases the holds that have reached a time limit. The caller holds the lock.
func (s *heldStates) expire() {
	maps.DeleteFunc(s.byHeight, func(_ block.Height, h heldState) bool {
		return time.Since(h.lastRead) > HoldIdleTimeout || time.Since(h.since) > HoldLifetime
	})
	s.open = slices.DeleteFunc(s.open, func(st *statemachine.State) bool {
		_, held := s.byHeight[st.Height()]
		return !held
	})
}

// holdLatest holds the store's latest checkpoint, and returns its height. It chooses the checkpoint under the lock, so
// that pruning, which calls [heldStates.lowest] before each step, cannot delete the checkpoint first.
func (s *heldStates) holdLatest(store *blockstore.Store) (block.Height, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	cp, _ := store.Checkpoint()
	held, ok := s.byHeight[cp.Height]
	if !ok {
		if len(s.byHeight) >= MaxHeldHeights {
			return 0, ErrTooManyHolds
		}
		b, err := store.Block(cp.Height)
		if err != nil {
			return 0, fmt.Errorf("read the checkpoint's block: %w", err)
		}
		held = heldState{checkpoint: cp, timeMs: b.Header.TimeMs}
	}
	held.since = time.Now()
	held.lastRead = held.since
	s.byHeight[cp.Height] = held
	return cp.Height, nil
}

// read returns the state at height h, and restarts the idle timeout of its hold. It returns nil if h is not held.
func (s *heldStates) read(store merkle.NodeStore, h block.Height) (st *statemachine.State, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	held, ok := s.byHeight[h]
	if !ok {
		return nil, nil
	}
	held.lastRead = time.Now()
	s.byHeight[h] = held
	if i := slices.IndexFunc(s.open, func(st *statemachine.State) bool { return st.Height() == h }); i >= 0 {
		st = s.open[i]
		s.open = slices.Delete(s.open, i, i+1)
	} else {
		cp := held.checkpoint
		st, err = statemachine.LoadState(store, cp.Root, cp.RootNode, h, cp.Hash, held.timeMs,
			merkle.WithCacheBytes(heldCacheBytes))
		if err != nil {
			return nil, err
		}
	}
	if s.open = append(s.open, st); len(s.open) > maxOpenHolds {
		s.open = slices.Delete(s.open, 0, 1)
	}
	return st, nil
}

func (s *heldStates) releaseAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.byHeight)
}

// lowest returns the lowest held height, or limit if that is lower or no height is held.
func (s *heldStates) lowest(limit block.Height) block.Height {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	for h := range s.byHeight {
		limit = min(limit, h)
	}
	return limit
}

// HoldHeight chooses a height at or above the final height atLeast, and keeps its state available to
// [FinalChain.StateAt] until [HoldIdleTimeout] or [HoldLifetime] expires, or a full disk forces the node to prune the
// state. The state is read from a checkpoint, so a hold needs no memory apart from its cache (see [maxOpenHolds]).
// HoldHeight returns [ErrTooManyHolds], an error of [FinalChain.AwaitCheckpoint], or an error of the store.
func (f *FinalChain) HoldHeight(ctx context.Context, atLeast block.Height) (block.Height, error) {
	if err := f.AwaitCheckpoint(ctx, atLeast); err != nil {
		return 0, err
	}
	return f.held.holdLatest(f.store)
}

// AwaitCheckpoint blocks until the store contains a checkpoint at height h or above, together with the signature of its
// block. It requests a checkpoint if necessary, which is subject to [minRequestInterval]. It fails if ctx ends, or
// with [blockstore.ErrNoRoom] if the checkpoint may not fit on the disk.
func (f *FinalChain) AwaitCheckpoint(ctx context.Context, h block.Height) error {
	for {
		cp, _ := f.store.Checkpoint()
		if signed, _ := f.store.SignerRecord(); cp.Height >= h && signed >= cp.Height {
			return nil
		}
		if cp.Height < h {
			if err := f.RequestCheckpoint(); err != nil {
				return err
			}
		}
		if !wait.Sleep(ctx, checkpointPollInterval) {
			return ctx.Err()
		}
	}
}
