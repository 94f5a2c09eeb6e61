package fastsync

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

// taskHedgeDelay is the minimum time that a peer must have spent on a task before the task is also assigned to a second
// peer. This happens only if the second peer has no other task to take.
const taskHedgeDelay = time.Second

// subtreeTask is a subtree to fetch.
type subtreeTask struct {
	pos    position
	hash   merkle.Hash
	weight float64       // estimated fraction of the whole state
	size   *sizeEstimate // nil if the subtree was not sampled; for the root, see scheduler.rootSize
	parent *splitNode    // nil for the root
	index  int           // index among the parent's children

	// The following fields are guarded by scheduler.mu.
	attempts  []*attempt
	missingAt map[*source]bool
	claimed   bool                      // an attempt has won the race to finish the task
	part      *blockstore.SubtreeWriter // partial subtree left by an earlier attempt
	nodes     nodeSet                   // diff nodes fetched by an earlier attempt
}

// attempt is one peer's in-progress download of a task.
type attempt struct {
	task    *subtreeTask
	src     *source
	ctx     context.Context
	cancel  context.CancelFunc
	started time.Time
	part    *blockstore.SubtreeWriter
}

// splitNode is a tree node whose children are fetched as separate tasks. It is stored once all of its children have
// been stored.
type splitNode struct {
	pos     position
	hash    merkle.Hash
	enc     []byte
	ids     []merkle.NodeID // IDs of the children stored so far
	missing int
	parent  *splitNode
	index   int
}

// scheduler distributes the subtrees of one state among the peers. Tasks are kept on a stack, so the tree is fetched
// depth first and only a few nodes on each level are waiting for their children at any time.
type scheduler struct {
	c        *Client
	t        *blockstore.SnapshotWriter
	root     block.Hash
	wg       sync.WaitGroup
	finished chan struct{}                // closed when the transfer ends
	method   atomic.Int32                 // the method selected by chooseMethod
	rootSize atomic.Pointer[sizeEstimate] // nil until estimateDifference has succeeded
	sampled  sync.Map                     // encoded nodes by hash, so that an interrupted estimate can resume

	mu           sync.Mutex
	pending      []*subtreeTask // stack of pending tasks; the last element is taken first
	busy         []*subtreeTask // tasks with at least one running attempt
	changed      chan struct{}
	sources      []*source
	advanced     bool      // a node was verified since the last call of reportAdvance
	lastProgress time.Time // when data was last received, plus the time spent on local reads since then
	peak         int       // peak length of pending, for tests
	localReads   int       // number of running local store lookups, which may be slow
	readsStarted time.Time // when localReads last rose from zero
	done         bool
	err          error
}

func newScheduler(c *Client, t *blockstore.SnapshotWriter, root block.Hash) *scheduler {
	return &scheduler{
		c: c, t: t, root: root, finished: make(chan struct{}), changed: make(chan struct{}), lastProgress: time.Now(),
		pending: []*subtreeTask{{hash: merkle.Hash(root), weight: 1}},
	}
}

// close stops the workers, waits for them to exit and aborts partially written subtrees.
func (s *scheduler) close() {
	s.finish(context.Canceled)
	s.wg.Wait()
	s.c.peak = s.peak
	for _, task := range s.pending {
		if task.part != nil {
			_ = task.part.Abort() // on failure, the next transfer cleans it up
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

// setSources replaces the list of peers that the transfer may use.
func (s *scheduler) setSources(all []*source) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sources = all
}

// result reports whether the transfer is over, and with what error. A transfer is also over, with errNoPeer, if every
// peer is banned or no progress has been made for ClientConfig.StallTimeout.
func (s *scheduler) result(now time.Time) (over bool, err error) {
	s.mu.Lock()
	over, err = s.done, s.err
	allBanned := !slices.ContainsFunc(s.sources, func(src *source) bool { return !src.isBanned() }) &&
		len(s.sources) > 0
	stuck := now.Sub(s.lastProgress) > s.c.cfg.StallTimeout && s.localReads == 0
	s.mu.Unlock()
	if !over && (allBanned || stuck) {
		return true, s.c.noPeerError()
	}
	return over, err
}

// resetStallTimer is called for every verified node, because a rate-limited response can outlast the stall timeout.
func (s *scheduler) resetStallTimer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastProgress = time.Now()
	s.advanced = true
}

// reportAdvance sets [Progress.AdvancedAt] if a node was verified since the last call, or is being verified in the
// local store.
func (s *scheduler) reportAdvance() {
	s.mu.Lock()
	advanced := s.advanced || s.localReads > 0
	s.advanced = false
	s.mu.Unlock()
	if advanced {
		s.c.progress.update(func(p *Progress) { p.AdvancedAt = time.Now() })
	}
}

// closeResponse closes a response and adds it to the transfer's progress. nodes is the number of nodes that were
// accepted from the response.
func (s *scheduler) closeResponse(resp *response, nodes int) {
	resp.Close()
	s.c.progress.update(func(p *Progress) {
		p.Nodes += uint64(nodes)
		p.Bytes += uint64(resp.wire.bytes)
	})
}

// findLocalSubtree searches the local store for a subtree.
func (s *scheduler) findLocalSubtree(pos position, hash merkle.Hash) (merkle.NodeID, bool, error) {
	s.countLocalReads(1)
	id, ok, err := s.t.Find(pos, hash)
	s.countLocalReads(-1)
	return id, ok, storeError(err)
}

// countLocalReads pauses the stall timer while local reads are running. They must not reset it, because every retry
// starts with a local read, so an unreachable peer would keep a stalled transfer alive forever.
func (s *scheduler) countLocalReads(change int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.localReads == 0 {
		s.readsStarted = now
	}
	s.localReads += change
	if s.localReads == 0 {
		stalledFor := max(0, s.readsStarted.Sub(s.lastProgress))
		s.lastProgress = now.Add(-stalledFor)
	}
}

// awaitTask blocks until a task is available for src, and returns a new attempt at it. It returns nil once the transfer
// has ended or ctx is done.
func (s *scheduler) awaitTask(ctx context.Context, src *source) *attempt {
	for {
		now := time.Now()
		wait := src.backoffRemaining(now)
		s.mu.Lock()
		if s.done || ctx.Err() != nil {
			s.mu.Unlock()
			return nil
		}
		if wait <= 0 {
			wait = taskHedgeDelay / 4
			if task := s.chooseTask(src, now); task != nil {
				a := &attempt{task: task, src: src, started: now}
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

// chooseTask returns the next pending task that src is not known to lack. If there is none, it returns a task that
// another peer is slow to complete, so that the two peers race. It returns nil if there is no such task either.
func (s *scheduler) chooseTask(src *source, now time.Time) *subtreeTask {
	for i, task := range slices.Backward(s.pending) {
		if !task.missingAt[src] {
			s.pending = slices.Delete(s.pending, i, i+1)
			return task
		}
	}
	expected := max(taskHedgeDelay, src.estimateDuration(s.c.chunk))
	for _, task := range s.busy {
		if task.missingAt[src] || task.claimed || len(task.attempts) != 1 || task.attempts[0].src == src {
			continue
		}
		if now.Sub(task.attempts[0].started) > expected {
			return task
		}
	}
	return nil
}

// push adds tasks to the stack so that they will be taken in the order given.
func (s *scheduler) push(items ...*subtreeTask) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, task := range slices.Backward(items) {
		s.pending = append(s.pending, task)
	}
	s.peak = max(s.peak, len(s.pending))
	s.signal()
}

// claimTask reports whether a is the first attempt to finish its task, and if so cancels the competing attempts.
func (s *scheduler) claimTask(a *attempt) bool {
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

// markChildStored records that child i of a split node has been stored, and reports whether all of its children are now
// stored.
func (s *scheduler) markChildStored(up *splitNode, i int, id merkle.NodeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	invariant(up.ids[i] == 0, "child %d of node %v was stored twice", i, up.pos)
	up.ids[i] = id
	up.missing--
	return up.missing == 0
}

// releaseAttempt records the outcome of an attempt. If the task is unfinished, it is requeued along with the partially
// written subtree, so that the next attempt can resume it.
func (s *scheduler) releaseAttempt(a *attempt, err error) {
	lost := a.ctx.Err() != nil // the attempt was cancelled, so the peer is not to blame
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
			s.pending = append(s.pending, task)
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
		s.finish(fmt.Errorf("%w (subtree %v of state root %v)", errSnapshotGone, task.pos, s.root))
	}
}
