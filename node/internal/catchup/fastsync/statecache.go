package fastsync

import (
	"slices"
	"sync"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

const (
	// maxOpenStates is the maximum number of states kept open. Each has its own cache of the nodes near the root.
	maxOpenStates  = 4
	stateCacheSize = 4 << 20
	// fewStates is the number of checkpoints up to which the list is reread for every request. A longer list is
	// cached until the next checkpoint. Archive nodes never prune it. On a node whose readers have held many heights,
	// it may list old states that are gone, for which a download fails as it does for a state that was just pruned.
	fewStates = 64
)

// stateCache keeps the most recently used states open for reading.
type stateCache struct {
	store *blockstore.Store

	mu   sync.Mutex
	list []blockstore.Checkpoint // oldest first
	open []*openState            // most recently used last
}

type openState struct {
	blockstore.Checkpoint
	m *merkle.Map
}

// checkpoints returns the stored states, oldest first.
func (s *stateCache) checkpoints() ([]blockstore.Checkpoint, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current()
}

func (s *stateCache) current() ([]blockstore.Checkpoint, error) {
	latest, ok := s.store.Checkpoint()
	if !ok {
		return nil, nil
	}
	if len(s.list) > fewStates && s.list[len(s.list)-1] == latest {
		return s.list, nil
	}
	list, err := s.store.Checkpoints()
	if err != nil {
		return nil, err
	}
	s.list = list
	return list, nil
}

// find returns the stored states that may contain nodes of the state with the given root: first that state itself, if
// it is stored, and then the most recent other states.
func (s *stateCache) find(root block.Hash) ([]*openState, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list, err := s.current()
	if err != nil {
		return nil, err
	}
	var wanted []blockstore.Checkpoint
	for _, cp := range slices.Backward(list) {
		if cp.Root == root {
			wanted = append(wanted, cp)
			break
		}
	}
	for _, cp := range slices.Backward(list) {
		if len(wanted) < maxOpenStates && cp.Root != root {
			wanted = append(wanted, cp)
		}
	}
	var out []*openState
	for _, cp := range wanted {
		st, err := s.get(cp)
		if err != nil {
			if pruned, listErr := s.isPruned(cp); listErr == nil && pruned {
				continue
			}
			return nil, err
		}
		out = append(out, st)
	}
	return out, nil
}

func (s *stateCache) get(cp blockstore.Checkpoint) (*openState, error) {
	i := slices.IndexFunc(s.open, func(o *openState) bool { return o.Checkpoint == cp })
	if i >= 0 {
		o := s.open[i]
		s.open = append(slices.Delete(s.open, i, i+1), o)
		return o, nil
	}
	m, err := merkle.Load(s.store, merkle.Hash(cp.Root), cp.RootNode, merkle.WithCacheBytes(stateCacheSize))
	if err != nil {
		return nil, err
	}
	o := &openState{cp, m}
	if len(s.open) >= maxOpenStates {
		s.open = slices.Delete(s.open, 0, 1)
	}
	s.open = append(s.open, o)
	return o, nil
}

// isPruned reports whether a state is no longer stored.
func (s *stateCache) isPruned(cp blockstore.Checkpoint) (bool, error) {
	list, err := s.store.Checkpoints()
	if err != nil {
		return false, err
	}
	return !slices.Contains(list, cp), nil
}
