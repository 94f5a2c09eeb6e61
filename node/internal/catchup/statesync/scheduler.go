package statesync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// raceAfter is the minimum time before a task of one peer is also given to another. This happens only if no other task
// is left.
const raceAfter = time.Second

// subtreeTask is a subtree to fetch.
type subtreeTask struct {
	pos    position
	hash   merkle.Hash
	weight float64    // share of the whole state
	parent *splitNode // nil for the root
	index  int        // index among the parent's children

	// Guarded by scheduler.mu:
	attempts  []*attempt
	missingAt map[*source]bool
	claimed   bool                      // an attempt has finished first
	part      *blockstore.SubtreeWriter // started by an earlier attempt
	nodes     nodeSet                   // single nodes from an earlier attempt
}

// attempt is a task in progress at one source.
type attempt struct {
	task   *subtreeTask
	src    *source
	ctx    context.Context
	cancel context.CancelFunc
	begun  time.Time
	part   *blockstore.SubtreeWriter
}

// splitNode is a node whose children are separate tasks.
type splitNode struct {
	pos     position
	hash    merkle.Hash
	enc     []byte
	ids     []merkle.NodeID // of the stored children
	missing int
	parent  *splitNode
	index   int
}

// scheduler distributes the subtrees of one state to the sources. The tasks form a stack: a subtree is complete before
// the next one starts, so that only a few nodes of each level wait for their children.
type scheduler struct {
	c        *Client
	t        *blockstore.SnapshotWriter
	root     block.Hash
	wg       sync.WaitGroup
	finished chan struct{} // closed at the end
	method   atomic.Int32  // see chooseMethod

	mu           sync.Mutex
	todo         []*subtreeTask // the next task is the last one
	busy         []*subtreeTask // tasks with attempts
	changed      chan struct{}
	sources      []*source
	lastProgress time.Time // time of the last received data
	peak         int       // most tasks in todo, for tests
	localReads   int       // attempts that search the local store, which may take long
	done         bool
	err          error
}

func newScheduler(c *Client, t *blockstore.SnapshotWriter, root block.Hash) *scheduler {
	return &scheduler{
		c: c, t: t, root: root, finished: make(chan struct{}), changed: make(chan struct{}), lastProgress: time.Now(),
		todo: []*subtreeTask{{hash: merkle.Hash(root), weight: 1}},
	}
}

// close stops the workers, waits for them and aborts unfinished parts.
func (s *scheduler) close() {
	s.finish(context.Canceled)
	s.wg.Wait()
	s.c.peak = s.peak
	for _, task := range s.todo {
		if task.part != nil {
			_ = task.part.Abort() // the next transfer removes it in any case
		}
	}
}

// finish ends the transfer with err. Later calls have no effect.
func (s *scheduler) finish(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.done {
		return
	}
	s.done, s.err = true, err
	close(s.finished)
	for _, task := range s.busy {
		for _, a := range task.attempts {
			a.cancel()
		}
	}
	s.signal()
}

func (s *scheduler) signal() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// setSources sets the current sources.
func (s *scheduler) setSources(all []*source) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sources = all
}

// result reports whether the transfer is over, and its error. It also ends a transfer that cannot make progress.
func (s *scheduler) result(now time.Time) (over bool, err error) {
	s.mu.Lock()
	over, err = s.done, s.err
	allBanned := !slices.ContainsFunc(s.sources, func(src *source) bool { return !src.isBanned() }) &&
		len(s.sources) > 0
	stuck := now.Sub(s.lastProgress) > s.c.cfg.Patience && s.localReads == 0
	s.mu.Unlock()
	if !over && (allBanned || stuck) {
		return true, s.c.noPeerError()
	}
	return over, err
}

// closeAnswer closes an answer and records its progress. nodes is the number of its nodes that were useful.
func (s *scheduler) closeAnswer(ans *answer, nodes int) {
	ans.Close()
	if nodes > 0 {
		s.mu.Lock()
		s.lastProgress = time.Now()
		s.mu.Unlock()
	}
	s.c.progress.change(func(p *Progress) {
		p.Nodes += uint64(nodes)
		p.Bytes += uint64(ans.wire.bytes)
	})
}

// findLocal searches the local store for a subtree.
func (s *scheduler) findLocal(pos position, hash merkle.Hash) (merkle.NodeID, bool, error) {
	s.countLocalReads(1)
	id, ok, err := s.t.Find(pos, hash)
	s.countLocalReads(-1)
	return id, ok, storeError(err)
}

func (s *scheduler) countLocalReads(change int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.localReads += change
	s.lastProgress = time.Now()
}

// next waits for the next task for a source. It returns nil when the transfer or ctx ends.
func (s *scheduler) next(ctx context.Context, src *source) *attempt {
	for {
		now := time.Now()
		wait := src.pauseLeft(now)
		s.mu.Lock()
		if s.done || ctx.Err() != nil {
			s.mu.Unlock()
			return nil
		}
		if wait <= 0 {
			wait = raceAfter / 4
			if task := s.chooseTask(src, now); task != nil {
				a := &attempt{task: task, src: src, begun: now}
				a.ctx, a.cancel = context.WithCancel(ctx)
				if len(task.attempts) == 0 {
					s.busy = append(s.busy, task)
					a.part, task.part = task.part, nil
				}
				task.attempts = append(task.attempts, a)
				s.mu.Unlock()
				return a
			}
		}
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}

// chooseTask returns the next task that the source may have. If there is none, it returns a task that another source is
// slow with.
func (s *scheduler) chooseTask(src *source, now time.Time) *subtreeTask {
	for i, task := range slices.Backward(s.todo) {
		if !task.missingAt[src] {
			s.todo = slices.Delete(s.todo, i, i+1)
			return task
		}
	}
	expected := max(raceAfter, src.estimate(s.c.sizes.chunk))
	for _, task := range s.busy {
		if task.missingAt[src] || task.claimed || len(task.attempts) != 1 || task.attempts[0].src == src {
			continue
		}
		if now.Sub(task.attempts[0].begun) > expected {
			return task
		}
	}
	return nil
}

// push adds tasks. They are taken in the order of items.
func (s *scheduler) push(items ...*subtreeTask) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, task := range slices.Backward(items) {
		s.todo = append(s.todo, task)
	}
	s.peak = max(s.peak, len(s.todo))
	s.signal()
}

// claim reports whether a is the first attempt to finish its task. It cancels the other attempts.
func (s *scheduler) claim(a *attempt) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.task.claimed {
		return false
	}
	a.task.claimed = true
	for _, other := range a.task.attempts {
		if other != a {
			other.cancel()
		}
	}
	return true
}

// childStored records a stored child of a split node. It reports whether all children are stored.
func (s *scheduler) childStored(up *splitNode, i int, id merkle.NodeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	invariant(up.ids[i] == 0, "child %d of node %v was stored twice", i, up.pos)
	up.ids[i] = id
	up.missing--
	return up.missing == 0
}

// releaseAttempt ends an attempt. The next attempt continues with its unfinished part.
func (s *scheduler) releaseAttempt(a *attempt, err error) {
	lost := a.ctx.Err() != nil // it was cancelled
	a.cancel()
	task, left := a.task, a.part
	s.mu.Lock()
	task.attempts = slices.DeleteFunc(task.attempts, func(other *attempt) bool { return other == a })
	if !task.claimed && left != nil && task.part == nil {
		task.part, left = left, nil
	}
	if !lost && errors.Is(err, errNotFound) {
		if task.missingAt == nil {
			task.missingAt = map[*source]bool{}
		}
		task.missingAt[a.src] = true
	}
	gone := !task.claimed && len(task.missingAt) > 0 && !slices.ContainsFunc(s.sources, func(src *source) bool {
		return !task.missingAt[src] && !src.isBanned()
	})
	if len(task.attempts) == 0 {
		s.busy = slices.DeleteFunc(s.busy, func(other *subtreeTask) bool { return other == task })
		if !task.claimed {
			s.todo = append(s.todo, task)
		}
	}
	s.signal()
	s.mu.Unlock()
	if left != nil {
		if abortErr := left.Abort(); abortErr != nil {
			err = errors.Join(err, storeError(abortErr))
		}
	}
	switch {
	case errors.Is(err, errStore):
		s.finish(err)
	case lost:
	case err == nil:
		a.src.onSuccess()
	default:
		a.src.onFailure(err, time.Now())
	}
	if gone {
		s.finish(fmt.Errorf("%w: %v of %v", ErrGone, task.pos, s.root))
	}
}
