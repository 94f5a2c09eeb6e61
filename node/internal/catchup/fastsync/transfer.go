package fastsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// Transfer downloads the offered state from several peers into the store, without changing the store's current state.
// On success, the caller must enqueue the returned SnapshotInstall in a blockstore.Batch and then close the returned
// writer. On error there is nothing to close.
//
// The next call resumes an interrupted transfer, even after a crash. If the state is close to the store's latest
// checkpoint, Transfer fetches only the difference.
//
// If the offer came from LatestOffer and all peers prune its state, Transfer switches to a newer state.
// SnapshotInstall.Final identifies the state that was actually downloaded. Transfer fails if no peer can serve the
// state, and can also return ErrUntrusted, the context's error or a store error.
func (c *Client) Transfer(ctx context.Context, store *blockstore.Store, o Offer) (*blockstore.SnapshotWriter,
	*blockstore.SnapshotInstall, error,
) {
	if o.Final.Block == nil {
		return nil, nil, errors.New("download snapshot: the offer is empty")
	}
	t, err := store.NewSnapshotWriter(ctx)
	if err != nil {
		return nil, nil, err
	}
	install, err := c.transfer(ctx, t, o)
	if err != nil {
		t.Close()
		return nil, nil, fmt.Errorf("download snapshot: %w", err)
	}
	return t, install, nil
}

func (c *Client) transfer(ctx context.Context, t *blockstore.SnapshotWriter, o Offer) (*blockstore.SnapshotInstall,
	error,
) {
	for {
		err := c.fetchState(ctx, t, o)
		if err == nil {
			return t.Finish(o.Final)
		}
		if !errors.Is(err, errSnapshotGone) || o.exact {
			return nil, err
		}
		c.cfg.Logger.Info().Uint64("height", uint64(o.Final.Block.Header.Height)).
			Msg("all peers have pruned the snapshot being downloaded; switching to a newer snapshot")
		gone := o.Final.Block.Header.Height
		if o, err = c.LatestOffer(ctx); err != nil {
			return nil, err
		}
		if o.Final.Block.Header.Height <= gone {
			return nil, fmt.Errorf("%w, and no peer has a newer snapshot", errSnapshotGone)
		}
	}
}

// pollInterval is how often a transfer refreshes its list of peers and checks whether it has stalled.
const pollInterval = 250 * time.Millisecond

// fetchState downloads and stores all nodes of the offered state, running a set of workers for each current peer.
func (c *Client) fetchState(ctx context.Context, t *blockstore.SnapshotWriter, o Offer) error {
	header := &o.Final.Block.Header
	c.progress.begin(header.Height, time.Now())
	defer c.progress.update(func(p *Progress) { p.Running = false })
	if merkle.Hash(header.StateRoot) == merkle.EmptyRoot() {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	r := newScheduler(c, t, header.StateRoot)
	defer r.close()
	defer cancel()
	timer := time.NewTicker(pollInterval)
	defer timer.Stop()
	workers := map[*source]context.CancelFunc{}
	for {
		all := c.currentSources()
		for s, end := range workers {
			if !slices.Contains(all, s) {
				end()
				delete(workers, s)
			}
		}
		r.setSources(all)
		for _, s := range all {
			if workers[s] == nil {
				var local context.Context
				local, workers[s] = context.WithCancel(ctx)
				for range max(1, min(c.cfg.Streams, maxStreams/len(all))) {
					r.wg.Go(func() { r.runWorker(local, s) })
				}
			}
		}
		r.reportAdvance()
		if over, err := r.result(time.Now()); over {
			return err
		}
		select {
		case <-timer.C:
		case <-r.finished:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// runWorker is a worker loop, which processes tasks using the peer src until the transfer ends or ctx is done.
func (s *scheduler) runWorker(ctx context.Context, src *source) {
	for {
		a := s.awaitTask(ctx, src)
		if a == nil {
			return
		}
		s.releaseAttempt(a, s.runAttempt(a))
	}
}

// errStore is wrapped by errors from the local store, which must not be blamed on a peer.
var errStore = errors.New("local store")

func storeError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errStore, err)
}

// runAttempt runs one attempt. It links the subtree if it is already stored, and otherwise picks a strategy to fetch or
// split it.
func (s *scheduler) runAttempt(a *attempt) error {
	task := a.task
	id, ok, err := s.findLocalSubtree(task.pos, task.hash)
	if err != nil {
		return err
	}
	if ok {
		if s.claimTask(a) {
			return s.onSubtreeStored(task, id, true)
		}
		return nil
	}
	local, recorded, err := s.t.HasNodesBelow(task.pos)
	if err != nil {
		return storeError(err)
	}
	if !local && task.parent == nil && s.rootSize.Load() == nil {
		// There is no method to choose, but reporting progress requires the sizes of the subtrees.
		if _, _, err := s.estimateDifference(a); err != nil {
			return err
		}
	}
	switch {
	case local && transferMethod(s.method.Load()) != methodFull:
		return s.fetchDiff(a)
	case recorded:
		return s.fetchTopNode(a)
	}
	return s.fetchSubtree(a)
}

// onSubtreeStored records a stored subtree in its parent node. If it was the last missing child, the parent is stored
// too, and so on up the tree. Storing the root completes the transfer.
func (s *scheduler) onSubtreeStored(task *subtreeTask, id merkle.NodeID, linked bool) error {
	s.c.progress.update(func(p *Progress) {
		p.Chunks++
		p.AdvancedAt = time.Now()
		p.Done += task.weight
		if linked {
			p.Linked += task.weight
		}
	})
	for up, i := task.parent, task.index; ; up, i = up.parent, up.index {
		if up == nil {
			s.finish(nil)
			return nil
		}
		if !s.markChildStored(up, i, id) {
			return nil
		}
		part := s.t.Subtree(up.pos, up.hash)
		if err := part.Add(up.enc); err != nil {
			return storeError(err)
		}
		for _, id := range up.ids {
			if err := part.Link(id); err != nil {
				return storeError(err)
			}
		}
		var err error
		if id, err = part.Commit(); err != nil {
			return storeError(err)
		}
	}
}

// split returns tasks for the children of a verified node.
func (s *scheduler) split(task *subtreeTask, enc []byte, node *merkle.NodeHeader) []*subtreeTask {
	up := &splitNode{
		pos: task.pos, hash: task.hash, enc: enc, ids: make([]merkle.NodeID, len(node.Children)),
		missing: len(node.Children),
		parent:  task.parent, index: task.index,
	}
	size := task.size
	if task.parent == nil {
		size = s.rootSize.Load()
	}
	children := make([]*subtreeTask, len(node.Children))
	for i, k := range node.Children {
		childSize, fraction := size.child(node, k)
		children[i] = &subtreeTask{
			pos: node.Below(task.pos, k), hash: k.Hash, weight: task.weight * fraction, size: childSize, parent: up,
			index: i,
		}
	}
	s.c.progress.update(func(p *Progress) { p.Known += uint64(len(children)); p.Chunks++ })
	return children
}

// readNode verifies an encoded node against its expected hash and then decodes it.
func readNode(enc []byte, pos position, hash merkle.Hash) (merkle.NodeHeader, error) {
	if merkle.HashNode(enc) != hash {
		return merkle.NodeHeader{}, protocolViolation("node %v: %w", pos, blockstore.ErrWrongNode)
	}
	node, err := merkle.ReadNode(enc, len(pos))
	if err != nil {
		return merkle.NodeHeader{}, protocolViolation("node %v: %w", pos, err)
	}
	return node, nil
}
