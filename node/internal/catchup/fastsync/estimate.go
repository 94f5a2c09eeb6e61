package fastsync

import (
	"bytes"
	"slices"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// transferMethod is the strategy for fetching subtrees that exist in a different version in the latest local
// checkpoint: either only the nodes that differ, or the whole subtree.
type transferMethod int32

const (
	methodUndecided transferMethod = iota // behaves like methodDiff while the diff is still small
	methodDiff
	methodFull
)

const (
	// fullTransferThreshold is the fraction of changed bytes above which downloading the whole state is cheaper than
	// downloading a diff. Each node in a diff requires a store lookup on both sides, which takes several times as long
	// as streaming a node of a whole subtree. The threshold errs on the high side, because a diff also saves bandwidth
	// and disk space.
	fullTransferThreshold = 0.2
	// freeSpaceFactor is the free disk space required to download a whole state, as a multiple of the state's size. The
	// store writes the data to both its log and its tables, and the size is only an estimate.
	freeSpaceFactor = 3
	// sampledNodes is the number of nodes that estimateDifference samples at each level of the tree.
	sampledNodes = 64
)

// chooseMethod decides whether the transfer fetches diffs or whole subtrees. fetched is the number of diff bytes
// downloaded so far. The decision is made once per transfer, when the diff has cost about as much as an estimate
// would, so a small diff never pays for the estimate.
func (s *scheduler) chooseMethod(a *attempt, fetched int) (transferMethod, error) {
	if m := transferMethod(s.method.Load()); m != methodUndecided || fetched <= s.c.chunk/16 {
		return m, nil
	}
	missing, all, err := s.estimateDifference(a)
	if err != nil {
		return methodUndecided, err
	}
	m := methodDiff
	if missing > fullTransferThreshold*all && s.t.HasRoom(uint64(freeSpaceFactor*all)) {
		m = methodFull
	}
	s.method.Store(int32(m))
	s.c.cfg.Logger.Info().Float64("changed", missing/all).Bool("whole_subtrees", m == methodFull).
		Msg("estimated difference between snapshot and local state")
	return m, nil
}

// sizeEstimate is the estimated size of a subtree whose top node was sampled.
type sizeEstimate struct {
	bytes    float64
	parent   *sizeEstimate
	children [16]*sizeEstimate // by nibble; nil for a child that was not sampled
}

// child returns the estimate for child k of node, the top node of e's subtree, and the child's fraction of that
// subtree. If e is nil or some children were not sampled, it returns nil and assumes that they are equal in size.
func (e *sizeEstimate) child(node *merkle.NodeHeader, k merkle.Child) (*sizeEstimate, float64) {
	total := 0.0
	for _, sibling := range node.Children {
		if e == nil || e.children[sibling.Nibble] == nil {
			return nil, 1 / float64(len(node.Children))
		}
		total += e.children[sibling.Nibble].bytes
	}
	return e.children[k.Nibble], e.children[k.Nibble].bytes / total
}

// sampleNode is a candidate for the sample of one tree level.
type sampleNode struct {
	nodeRef
	weight float64 // number of nodes on the level that this node represents
	parent *sizeEstimate
}

// estimateDifference estimates how many bytes of the target state are missing from the latest local checkpoint, and
// the total size of the state. It also sets s.rootSize. It walks the tree level by level, following only a sample of
// the nodes on each large level. Small subtrees bottom out early, so the sample concentrates on the large subtrees.
// Every node is verified, so a peer cannot skew the result.
func (s *scheduler) estimateDifference(a *attempt) (missing, all float64, err error) {
	root := &sizeEstimate{}
	for level := []sampleNode{{nodeRef: nodeRef{hash: merkle.Hash(s.root)}, weight: 1}}; len(level) > 0; {
		var below []sampleNode
		err := s.forEachNode(a, level, func(at sampleNode, enc []byte, local bool) error {
			size := root
			if at.parent != nil {
				size = &sizeEstimate{parent: at.parent}
				at.parent.children[at.pos[len(at.pos)-1]] = size
			}
			represented := at.weight * float64(len(enc))
			for up := size; up != nil; up = up.parent {
				up.bytes += represented
			}
			if !local {
				missing += represented
			}
			node, err := merkle.ReadNode(enc, len(at.pos))
			for _, k := range node.Children {
				below = append(below, sampleNode{nodeRef{node.Below(at.pos, k), k.Hash}, at.weight, size})
			}
			return storeError(err)
		})
		if err != nil {
			return 0, 0, err
		}
		slices.SortFunc(below, func(x, y sampleNode) int { return bytes.Compare(x.pos, y.pos) })
		level = stratifiedSample(below, sampledNodes)
	}
	s.rootSize.Store(root)
	s.sampled.Clear()
	return missing, root.bytes, nil
}

// stratifiedSample selects up to limit nodes of one level, which must be sorted by position, and increases their
// weights to represent the rest. It divides the limit evenly among the branches at every fork above the nodes. A
// uniform sample would usually miss the top node of a huge map that shares its level with a thousand accounts.
func stratifiedSample(nodes []sampleNode, limit int) []sampleNode {
	if len(nodes) <= limit {
		return nodes
	}
	branches, scale := groupByBranch(nodes), 1.0
	if len(branches) > limit {
		// Sorting by hash yields a sample that is effectively random, yet reproducible.
		slices.SortFunc(branches, func(x, y []sampleNode) int { return bytes.Compare(x[0].hash[:], y[0].hash[:]) })
		scale = float64(len(branches)) / float64(limit)
		branches = branches[:limit]
	}
	// Small branches go first, so that the larger branches receive their unused share.
	slices.SortStableFunc(branches, func(x, y []sampleNode) int { return len(x) - len(y) })
	var sample []sampleNode
	for i, branch := range branches {
		for _, node := range stratifiedSample(branch, (limit-len(sample))/(len(branches)-i)) {
			node.weight *= scale
			sample = append(sample, node)
		}
	}
	return sample
}

// groupByBranch groups two or more nodes of one level, sorted by position, by the first nibble at which their positions
// differ.
func groupByBranch(nodes []sampleNode) [][]sampleNode {
	fork := 0
	for nodes[0].pos[fork] == nodes[len(nodes)-1].pos[fork] {
		fork++
	}
	var branches [][]sampleNode
	start := 0
	for i, node := range nodes {
		if node.pos[fork] != nodes[start].pos[fork] {
			branches = append(branches, nodes[start:i])
			start = i
		}
	}
	return append(branches, nodes[start:])
}

// forEachNode calls visit for every node in list. It reads nodes from the latest local checkpoint where possible, and
// fetches the rest. It caches the fetched nodes, because a busy peer may never serve a whole sample in one attempt.
func (s *scheduler) forEachNode(
	a *attempt, list []sampleNode, visit func(at sampleNode, enc []byte, local bool) error,
) error {
	var missing []sampleNode
	for _, at := range list {
		cached, _ := s.sampled.Load(at.hash)
		if enc, ok := cached.([]byte); ok {
			if err := visit(at, enc, false); err != nil {
				return err
			}
			continue
		}
		s.countLocalReads(1)
		enc, err := s.t.LocalNode(at.pos, at.hash)
		s.countLocalReads(-1)
		if err != nil {
			return storeError(err)
		}
		if enc == nil {
			missing = append(missing, at)
		} else if err := visit(at, enc, true); err != nil {
			return err
		}
	}
	for len(missing) > 0 {
		refs := make([]nodeRef, len(missing))
		for i, at := range missing {
			refs[i] = at.nodeRef
		}
		nodes := nodeSet{}
		fetchErr := s.fetchNodes(a, refs, nodes) // the nodes of an interrupted response are cached too
		for _, at := range missing[:len(nodes)] {
			s.sampled.Store(at.hash, nodes[string(at.pos)])
			if err := visit(at, nodes[string(at.pos)], false); err != nil {
				return err
			}
		}
		if fetchErr != nil {
			return fetchErr
		}
		missing = missing[len(nodes):]
	}
	return nil
}
