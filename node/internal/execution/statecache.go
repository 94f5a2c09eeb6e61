package execution

import (
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// stateCache holds the state after each block that may still be built on: after the uncommitted blocks of all forks,
// and after the newest committed ones. Safe for concurrent use.
type stateCache struct {
	mu       sync.RWMutex
	byHash   map[block.Hash]*chain.State
	byHeight map[block.Height][]block.Hash
	lowest   block.Height    // no state is below; exact while there are states
	sizes    [keepStates]int // of the newest committed blocks, by height modulo keepStates
	// generation counts the snapshot installs. States of different generations are never built on each other.
	generation uint64
}

// keepStates is the most committed heights whose states stay in memory. Each state holds what the next block replaced,
// a few times the size of that block with its result. So these sizes above the lowest state may be keepStateBytes
// together.
const (
	keepStates     = 8
	keepStateBytes = 32 << 20
)

func newStateCache() *stateCache {
	return &stateCache{byHash: map[block.Hash]*chain.State{}, byHeight: map[block.Height][]block.Hash{}}
}

func (s *stateCache) get(h block.Hash) *chain.State {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.byHash[h]
}

// currentGeneration returns the present generation, for put and during. Call it before the lookup of the state to build
// on.
func (s *stateCache) currentGeneration() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.generation
}

// replaced reports whether a snapshot install has ended a generation. Work that began in it may lack blocks and states,
// and ends without a result.
func (s *stateCache) replaced(generation uint64) bool {
	return generation != s.currentGeneration()
}

// during calls fn if the generation has not ended, and returns whether it did. The generation does not end before fn
// returns, so fn must return soon.
func (s *stateCache) during(generation uint64, fn func()) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if generation != s.generation {
		return false
	}
	fn()
	return true
}

// reset starts a generation with st as the only state. Both happen in one step, so that no other goroutine misses a
// state while its generation goes on.
func (s *stateCache) reset(st *chain.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h, hash := st.Height(), st.BlockHash()
	s.generation++
	s.byHash, s.byHeight = map[block.Hash]*chain.State{hash: st}, map[block.Height][]block.Hash{h: {hash}}
	s.lowest = h
}

// put adds the state after a block and returns the one to use. If a block is executed twice that is the first one,
// since what is built on it and what is stored must share their nodes (package merkle). When the generation has ended,
// put adds nothing and returns nil.
func (s *stateCache) put(st *chain.State, generation uint64) *chain.State {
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

// evictBelow removes the states that are too far below the newest committed block, which has this size.
func (s *stateCache) evictBelow(committed block.Height, size int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sizes[committed%keepStates] = size
	keep, above := block.Height(keepStates), 0
	for i := range min(keepStates, committed) {
		if above += s.sizes[(committed-i)%keepStates]; above > keepStateBytes {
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
