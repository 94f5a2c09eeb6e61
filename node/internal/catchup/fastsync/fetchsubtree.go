package fastsync

import (
	"bytes"
	"errors"
	"io"
	"net/url"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// nodeStream reads the nodes of a subtree response, which arrive in pre-order.
type nodeStream struct {
	scheduler *scheduler
	resp      *response
	frames    *frameReader
	resumeAt  position // where to resume if the response is truncated, otherwise nil; not verified
	node      []byte   // node returned by peek; valid until advance is called
	bytesRead int      // number of bytes consumed so far
	nodes     int      // number of nodes consumed so far
}

// requestSubtree requests the nodes of the subtree at pos, starting at position from, which is relative to pos.
func (s *scheduler) requestSubtree(a *attempt, pos, from position, hash merkle.Hash) (*nodeStream, error) {
	q := url.Values{"root": {s.root.String()}, "pos": {pos.String()}}
	if len(from) > 0 {
		q.Set("from", from.String())
	}
	resp, err := a.src.request(a.ctx, pathState+block.Hash(hash).String(), q, "", chunkBytes+merkle.MaxNodeBytes)
	if err != nil {
		return nil, err
	}
	st := &nodeStream{scheduler: s, resp: resp, frames: newFrameReader(resp)}
	if resp.next != "" {
		rel, err := parsePosition(resp.next)
		if err != nil || len(pos)+len(rel) > maxNibbles {
			resp.Close()
			return nil, protocolViolation("invalid %s header %q", headerNext, resp.next)
		}
		st.resumeAt = append(bytes.Clone(pos), rel...)
	}
	return st, nil
}

func (n *nodeStream) close() { n.scheduler.closeResponse(n.resp, n.nodes) }

// peek returns the next node without consuming it, or io.EOF at the end of the response.
func (n *nodeStream) peek() ([]byte, error) {
	if n.node == nil {
		enc, err := n.frames.next(merkle.MaxNodeBytes)
		if err == io.EOF { //nolint:errorlint // the end of the answer
			return nil, err
		}
		if err != nil {
			return nil, readError("read node: %w", err)
		}
		n.node = enc
	}
	return n.node, nil
}

func (n *nodeStream) advance() {
	n.bytesRead += 4 + len(n.node)
	n.node = nil
	n.nodes++
	n.scheduler.resetStallTimer()
}

// discard skips the rest of the response, so that the connection can be reused.
func (n *nodeStream) discard() error {
	n.node = nil
	for {
		_, err := n.frames.next(merkle.MaxNodeBytes)
		if err == io.EOF { //nolint:errorlint // the end of the response
			return nil
		}
		if err != nil {
			return readError("read node: %w", err)
		}
	}
}

// feed passes nodes to the subtree writer until the subtree is complete or the response ends.
func (n *nodeStream) feed(part *blockstore.SubtreeWriter) (complete bool, err error) {
	for {
		pos, _, more := part.NextNeeded()
		if !more {
			return true, nil
		}
		enc, err := n.peek()
		if err != nil {
			if err == io.EOF { //nolint:errorlint // the end of the answer
				err = nil
			}
			return false, err
		}
		if err := part.Add(enc); errors.Is(err, blockstore.ErrWrongNode) {
			return false, protocolViolation("node %v: %w", position(pos), err)
		} else if err != nil {
			return false, storeError(err)
		}
		n.advance()
	}
}

// fetchSubtree fetches all nodes of a subtree. If they do not fit in one response, it splits the subtree into
// smaller tasks and keeps the nodes received so far.
func (s *scheduler) fetchSubtree(a *attempt) error {
	task := a.task
	for {
		if a.part == nil {
			a.part = s.t.Subtree(task.pos, task.hash)
		}
		want, _, more := a.part.NextNeeded()
		if !more {
			return s.commit(a)
		}
		fresh := len(want) == len(task.pos)
		st, err := s.requestSubtree(a, task.pos, want[len(task.pos):], task.hash)
		if err != nil {
			return err
		}
		if fresh && st.resumeAt != nil {
			node, branch, err := st.peekBranch(task)
			if err == nil && branch {
				a.part = nil
				if s.claimTask(a) {
					err = s.splitTruncated(st, task, &node)
				}
			}
			if err != nil || branch {
				st.close()
				return err
			}
		}
		complete, err := st.feed(a.part)
		took := st.nodes
		st.close()
		switch {
		case err != nil:
			return err
		case !complete && took == 0:
			return protocolViolation("response contains no state nodes")
		}
	}
}

// commit commits the subtree that attempt a has downloaded, unless a competing attempt finished first.
func (s *scheduler) commit(a *attempt) error {
	if !s.claimTask(a) {
		return nil // releaseAttempt will abort the subtree writer
	}
	part := a.part
	a.part = nil
	id, err := part.Commit()
	if err != nil {
		return storeError(err)
	}
	return s.onSubtreeStored(a.task, id, false)
}

// peekBranch returns the top node of task's subtree, which is next in the response, and reports whether it has
// children. It returns false at the end of the response.
func (n *nodeStream) peekBranch(task *subtreeTask) (merkle.NodeHeader, bool, error) {
	enc, err := n.peek()
	if err == io.EOF { //nolint:errorlint // the end of the answer
		return merkle.NodeHeader{}, false, nil
	}
	if err != nil {
		return merkle.NodeHeader{}, false, err
	}
	node, err := readNode(enc, task.pos, task.hash)
	return node, len(node.Children) > 0, err
}

// splitTruncated splits the subtree in which a truncated response ends. It stores the children that the response
// contains in full, queues or recursively splits the child that was cut off, and queues the remaining children.
func (s *scheduler) splitTruncated(st *nodeStream, task *subtreeTask, node *merkle.NodeHeader) error {
	children := s.split(task, bytes.Clone(st.node), node)
	st.advance()
	here := len(children)
	for i, k := range children {
		if bytes.Compare(k.pos, st.resumeAt) > 0 {
			here = i
			break
		}
	}
	s.push(children[here:]...)
	for i, k := range children[:here] {
		if err := s.storeFromResponse(st, k); err != nil {
			s.push(children[i+1 : here]...)
			return err
		}
	}
	return nil
}

// storeFromResponse stores as much of a new task's subtree as the response contains, and queues the task if the subtree
// is incomplete.
func (s *scheduler) storeFromResponse(st *nodeStream, task *subtreeTask) error {
	if st.resumeAt != nil && bytes.HasPrefix(st.resumeAt, task.pos) && len(st.resumeAt) > len(task.pos) {
		// The subtree was cut off, and may be of any size. A partly written subtree cannot be split, so a single peer
		// would have to send all the rest. Either split it now, or start over if little of it has arrived.
		if s.c.chunk-st.bytesRead < s.c.chunk/16 {
			s.push(task)
			return st.discard()
		}
		node, branch, err := st.peekBranch(task)
		if err != nil {
			s.push(task)
			return err
		}
		if branch {
			return s.splitTruncated(st, task, &node)
		}
	}
	part := s.t.Subtree(task.pos, task.hash)
	complete, err := st.feed(part)
	if !complete {
		task.part = part
		s.push(task)
		return err
	}
	id, err := part.Commit()
	if err != nil {
		return storeError(err)
	}
	return s.onSubtreeStored(task, id, false)
}

// fetchTopNode fetches only the top node of a partially stored subtree, and splits the subtree into one task per child
// so that the stored parts can be reused.
func (s *scheduler) fetchTopNode(a *attempt) error {
	task := a.task
	nodes := nodeSet{}
	if err := s.fetchNodes(a, []nodeRef{{task.pos, task.hash}}, nodes); err != nil {
		return err
	}
	enc := nodes[string(task.pos)]
	node, err := readNode(enc, task.pos, task.hash)
	if err != nil {
		return err
	}
	if len(node.Children) == 0 { // the stored parts belong to a state that had more entries at this position
		return s.fetchSubtree(a)
	}
	if !s.claimTask(a) {
		return nil
	}
	s.push(s.split(task, enc, &node)...)
	return nil
}
