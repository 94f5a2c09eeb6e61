package fastsync

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"net/url"
	"strings"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// nodeRef identifies a Merkle tree node by its position and expected hash.
type nodeRef struct {
	pos  position
	hash merkle.Hash
}

// nodeSet maps positions to verified, encoded nodes.
type nodeSet map[string][]byte

func (n nodeSet) size() (bytes int) {
	for pos, enc := range n {
		bytes += len(pos) + len(enc)
	}
	return bytes
}

// subtree returns the nodes at pos and below it.
func (n nodeSet) subtree(pos position) nodeSet {
	out := nodeSet{}
	for p, enc := range n {
		if strings.HasPrefix(p, string(pos)) {
			out[p] = enc
		}
	}
	return out
}

// fetchDiff fetches, level by level, the nodes of a subtree that differ from the local state. It does not descend
// below a node whose hash matches the local node. If the diff turns out to be large, it restarts the attempt and
// fetches the whole subtree instead.
func (s *scheduler) fetchDiff(a *attempt) error {
	task := a.task
	s.mu.Lock()
	nodes := maps.Clone(task.nodes)
	s.mu.Unlock()
	if nodes == nil {
		nodes = nodeSet{}
	}
	have := map[string]merkle.NodeID{}
	for {
		m, err := s.chooseMethod(a, nodes.size())
		if err != nil {
			return err
		}
		if m == methodFull {
			return s.runAttempt(a)
		}
		missing, linked, err := s.planDiff(task, nodes, have)
		if err != nil {
			return err
		}
		if len(missing) == 0 {
			s.c.progress.update(func(p *Progress) { p.Linked += linked * task.weight })
			break
		}
		if len(nodes) > 1 && nodes.size() > s.c.chunk {
			return s.splitDiff(a, nodes, have)
		}
		err = s.fetchNodes(a, missing[:min(len(missing), maxPositions)], nodes)
		s.mu.Lock()
		if len(nodes) > len(task.nodes) {
			task.nodes = maps.Clone(nodes)
		}
		s.mu.Unlock()
		if err != nil {
			return err
		}
	}
	if a.part != nil { // left over from an earlier attempt to fetch the whole subtree
		if err := a.part.Abort(); err != nil {
			return storeError(err)
		}
	}
	a.part = s.t.Subtree(task.pos, task.hash)
	for {
		pos, _, more := a.part.NextNeeded()
		if !more {
			return s.commit(a)
		}
		err := error(nil)
		if enc, ok := nodes[string(pos)]; ok {
			err = a.part.Add(enc)
		} else {
			err = a.part.Link(have[string(pos)])
		}
		if err != nil {
			return storeError(err)
		}
	}
}

// planDiff returns the nodes of a subtree that must be fetched next, parents first, and the fraction of the subtree
// that is already stored locally. It records the IDs of the local nodes in have.
func (s *scheduler) planDiff(task *subtreeTask, nodes nodeSet, have map[string]merkle.NodeID) (missing []nodeRef,
	linked float64, err error,
) {
	type place struct {
		nodeRef
		weight float64
	}
	open := []place{{nodeRef{task.pos, task.hash}, 1}}
	for len(open) > 0 {
		at := open[len(open)-1]
		open = open[:len(open)-1]
		enc, ok := nodes[string(at.pos)]
		if !ok {
			id, ok := have[string(at.pos)]
			if !ok {
				if id, ok, err = s.findLocalSubtree(at.pos, at.hash); err != nil {
					return nil, 0, err
				}
			}
			if ok {
				have[string(at.pos)] = id
				linked += at.weight
			} else {
				missing = append(missing, at.nodeRef)
			}
			continue
		}
		node, err := merkle.ReadNode(enc, len(at.pos))
		if err != nil {
			return nil, 0, storeError(err)
		}
		for _, k := range node.Children {
			open = append(open, place{nodeRef{node.Below(at.pos, k), k.Hash}, at.weight / float64(len(node.Children))})
		}
	}
	return missing, linked, nil
}

// splitDiff splits a subtree with a large diff into one task per child. Each new task inherits the nodes that have
// already been fetched for it.
func (s *scheduler) splitDiff(a *attempt, nodes nodeSet, have map[string]merkle.NodeID) error {
	task := a.task
	enc := nodes[string(task.pos)]
	node, err := merkle.ReadNode(enc, len(task.pos))
	if err != nil {
		return storeError(err)
	}
	if !s.claimTask(a) {
		return nil
	}
	var left []*subtreeTask
	for _, k := range s.split(task, enc, &node) {
		if id, ok := have[string(k.pos)]; ok {
			if err := s.onSubtreeStored(k, id, true); err != nil {
				return err
			}
			continue
		}
		k.nodes = nodes.subtree(k.pos)
		left = append(left, k)
	}
	s.push(left...)
	return nil
}

// fetchNodes requests the individual nodes in list, verifies them and adds them to nodes. On success it has fetched a
// non-empty prefix of list, as many nodes as fit in one response.
func (s *scheduler) fetchNodes(a *attempt, list []nodeRef, nodes nodeSet) error {
	var body strings.Builder
	for i, w := range list {
		if body.Len()+len(w.pos)+1 > maxPositionsBytes {
			list = list[:i]
			break
		}
		body.WriteString(w.pos.String())
		body.WriteByte('\n')
	}
	resp, err := a.src.request(a.ctx, pathNodes, url.Values{"root": {s.root.String()}}, body.String(),
		chunkBytes+merkle.MaxNodeBytes)
	if err != nil {
		return err
	}
	f, took := newFrameReader(resp), 0
	defer func() { s.closeResponse(resp, took) }()
	for _, w := range list {
		enc, err := f.next(merkle.MaxNodeBytes)
		if errors.Is(err, io.EOF) && took > 0 {
			return nil
		}
		if err != nil {
			return readError("read node: %w", err)
		}
		if _, err := readNode(enc, w.pos, w.hash); err != nil {
			return err
		}
		nodes[string(w.pos)] = bytes.Clone(enc)
		took++
		s.resetStallTimer()
	}
	return nil
}
