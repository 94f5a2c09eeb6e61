package statesync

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
	if m := transferMethod(s.method.Load()); m != methodUndecided || fetched <= s.c.sizes.chunk/16 {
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

// estimateDifference estimates how many bytes of the target state are missing from the latest local checkpoint, and
// the total size of the state. It walks the tree level by level, following only a sample of the nodes on each large
// level. Small subtrees bottom out early, so the sample concentrates on the large subtrees. Every node is verified, so
// a peer cannot skew the result.
func (s *scheduler) estimateDifference(a *attempt) (missing, all float64, err error) {
	weight := 1.0 // number of nodes on the current level that each sampled node represents
	for level := []nodeRef{{hash: merkle.Hash(s.root)}}; len(level) > 0; {
		var below []nodeRef
		err := s.forEachNode(a, level, func(at nodeRef, enc []byte, local bool) error {
			all += weight * float64(len(enc))
			if !local {
				missing += weight * float64(len(enc))
			}
			node, err := merkle.ReadNode(enc, len(at.pos))
			for _, k := range node.Children {
				below = append(below, nodeRef{node.Below(at.pos, k), k.Hash})
			}
			return storeError(err)
		})
		if err != nil {
			return 0, 0, err
		}
		level = below
		if len(below) > sampledNodes {
			// Sorting by hash yields a sample that is effectively random, yet reproducible.
			slices.SortFunc(below, func(x, y nodeRef) int { return bytes.Compare(x.hash[:], y.hash[:]) })
			level = below[:sampledNodes]
			weight *= float64(len(below)) / sampledNodes
		}
	}
	return missing, all, nil
}

// forEachNode calls visit for every node in list. It reads nodes from the latest local checkpoint where possible, and
// fetches the rest.
func (s *scheduler) forEachNode(
	a *attempt, list []nodeRef, visit func(at nodeRef, enc []byte, local bool) error,
) error {
	var missing []nodeRef
	for _, at := range list {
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
		nodes := nodeSet{}
		if err := s.fetchNodes(a, missing, nodes); err != nil {
			return err
		}
		for _, at := range missing[:len(nodes)] {
			if err := visit(at, nodes[string(at.pos)], false); err != nil {
				return err
			}
		}
		missing = missing[len(nodes):]
	}
	return nil
}
