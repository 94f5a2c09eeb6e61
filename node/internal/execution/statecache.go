package execution

import (
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// stateCache holds the state after each block that may still be built on: the uncommitted blocks on every branch, and
// the most recent committed blocks. It is safe for concurrent use.
type stateCache struct {
	mu       sync.RWMutex
	byHash   map[block.Hash]*statemachine.State
	byHeight map[block.Height][]block.Hash
	lowest   block.Height         // height of the lowest cached state; only a lower bound if the cache is empty
	sizes    [maxCachedStates]int // sizes of the latest committed blocks, indexed by height modulo maxCachedStates
	// generation is incremented by each snapshot install. A state is never derived from a state of another generation.
	generation uint64
	// interrupted is the latest replayed state that was due for a checkpoint but is not stored, or nil. It is used only
	// during startup; see [checkpointer.resume].
	interrupted *statemachine.State
}

// maxCachedStates is the maximum number of committed heights whose states stay in memory. Each old state keeps alive
// the data that the next block replaced, which is a few times the size of that block and its result.
// maxCachedStateBytes therefore also limits the total size of the blocks and results above the lowest cached state.
const (
	maxCachedStates     = 8
	maxCachedStateBytes = 32 << 20
)

func newStateCache() *stateCache {
	return &stateCache{byHash: map[block.Hash]*statemachine.State{}, byHeight: map[block.Height][]block.Hash{}}
}

func (s *stateCache) get(h block.Hash) *statemachine.State {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.byHash[h]
}

// currentGeneration returns the generation to pass to put and during. Call it before looking up the parent state.
func (s *stateCache) currentGeneration() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.generation
}

// isStale reports whether a snapshot install has ended the given generation. Work that started in that generation may
// find blocks and states missing, and must discard its result.
func (s *stateCache) isStale(generation uint64) bool {
	return generation != s.currentGeneration()
}

// ifCurrent calls fn only if generation is still current, and reports whether fn was called. Snapshot installs are
// blocked while fn runs, so fn must return quickly.
func (s *stateCache) ifCurrent(generation uint64, fn func()) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if generation != s.generation {
		return false
	}
	fn()
	return true
}

// reset starts a new generation with st as its only state. It does both atomically, so that no goroutine finds a state
// missing while its generation is still current.
func (s *stateCache) reset(st *statemachine.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, hash := st.Height(), st.BlockHash()
	s.generation++
	s.byHash, s.byHeight = map[block.Hash]*statemachine.State{hash: st}, map[block.Height][]block.Hash{h: {hash}}
	s.lowest = h
}

// put caches the state after a block, and returns the instance that the caller must use. If the block was already
// executed, that is the existing instance, because derived states and stored states must share their Merkle nodes (see
// package merkle). If the generation has ended, put caches nothing and returns nil.
func (s *stateCache) put(st *statemachine.State, generation uint64) *statemachine.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	if generation != s.generation {
		return nil
	}
	h, hash := st.Height(), st.BlockHash()
	if first := s.byHash[hash]; first != nil {
		return first
	}
	if len(s.byHash) == 0 {
		s.lowest = h
	}
	s.lowest = min(s.lowest, h)
	s.byHeight[h] = append(s.byHeight[h], hash)
	s.byHash[hash] = st
	return st
}

// evictBelow evicts the states that are too far below the committed height, according to maxCachedStates and
// maxCachedStateBytes. size is the size of the block at that height.
func (s *stateCache) evictBelow(committed block.Height, size int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sizes[committed%maxCachedStates] = size
	keep, above := block.Height(maxCachedStates), 0
	for i := range min(maxCachedStates, committed) {
		if above += s.sizes[(committed-i)%maxCachedStates]; above > maxCachedStateBytes {
			keep = i + 1
			break
		}
	}
	for ; len(s.byHash) > 0 && s.lowest+keep <= committed; s.lowest++ {
		for _, hash := range s.byHeight[s.lowest] {
			delete(s.byHash, hash)
		}
		delete(s.byHeight, s.lowest)
	}
}
