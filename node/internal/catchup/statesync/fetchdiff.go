package statesync

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"net/url"
	"strings"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// nodeRef is a node to fetch.
type nodeRef struct {
	pos  position
	hash merkle.Hash
}

// nodeSet has verified nodes by position.
type nodeSet map[string][]byte

func (n nodeSet) size() (bytes int) {
	for pos, enc := range n {
		bytes += len(pos) + len(enc)
	}
	return bytes
}

// below returns the nodes at pos and below it.
func (n nodeSet) below(pos position) nodeSet {
	out := nodeSet{}
	for p, enc := range n {
		if strings.HasPrefix(p, string(pos)) {
			out[p] = enc
		}
	}
	return out
}

// fetchDiff fetches the nodes of a subtree that differ from the local state, level by level. Below a node with the same
// hash as the local one it fetches nothing. If the difference turns out to be large, the attempt begins again with the
// whole subtree.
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
		if m == wholeSubtrees {
			return s.process(a)
		}
		missing, linked, err := s.planDiff(task, nodes, have)
		if err != nil {
			return err
		}
		if len(missing) == 0 {
			s.c.progress.change(func(p *Progress) { p.Linked += linked * task.weight })
			break
		}
		if len(nodes) > 1 && nodes.size() > s.c.sizes.chunk {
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
	if a.part != nil { // from an attempt that fetched the whole subtree
		if err := a.part.Abort(); err != nil {
			return storeError(err)
		}
	}
	a.part = s.t.Subtree(task.pos, task.hash, false)
	for {
		pos, _, more := a.part.Want()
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

// planDiff returns the missing nodes of a subtree, parents first, and the share of the subtree that is stored locally.
// It adds the local nodes to have.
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
				if id, ok, err = s.findLocal(at.pos, at.hash); err != nil {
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

// splitDiff makes a task of each child of a subtree in which much is missing. The tasks keep the nodes that were
// already fetched.
func (s *scheduler) splitDiff(a *attempt, nodes nodeSet, have map[string]merkle.NodeID) error {
	task := a.task
	enc := nodes[string(task.pos)]
	node, err := merkle.ReadNode(enc, len(task.pos))
	if err != nil {
		return storeError(err)
	}
	if !s.claim(a) {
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
		k.nodes = nodes.below(k.pos)
		left = append(left, k)
	}
	s.push(left...)
	return nil
}

// fetchNodes fetches single nodes in the order of list. It gets at least one and as many as fit into an answer.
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
	ans, err := a.src.request(a.ctx, pathNodes, url.Values{"root": {s.root.String()}}, body.String(),
		chunkBytes+maxNodeBytes)
	if err != nil {
		return err
	}
	f, took := newFrames(ans), 0
	defer func() { s.closeAnswer(ans, took) }()
	for _, w := range list {
		enc, err := f.next(maxNodeBytes)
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
	}
	return nil
}
