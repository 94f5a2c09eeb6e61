package statesync

import (
	"bytes"
	"slices"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// method is how a transfer fetches the subtrees of which the newest checkpoint has another version.
type method int32

const (
	undecided method = iota // as byDifference, while the difference is small
	byDifference
	wholeSubtrees
)

const (
	// wholeAbove is the share of a state's bytes from which the whole state costs less than its difference. For each
	// node of a difference both sides search their stores, and that takes several times as long as a node of a whole
	// subtree. The bound is on the high side, because a difference also saves traffic and disk space.
	wholeAbove = 0.2
	// roomFactor is how many times the size of a whole state must be free on the disk. The store writes it to its log
	// and to its tables, and the size is only an estimate.
	roomFactor = 3
	// sampledNodes is the number of nodes that an estimate reads on each level of the tree.
	sampledNodes = 64
)

// chooseMethod returns the method of the transfer, whose difference has so many bytes so far. It decides once, when the
// difference has cost about as much as the estimate will. So a small difference needs no estimate.
func (s *scheduler) chooseMethod(a *attempt, fetched int) (method, error) {
	if m := method(s.method.Load()); m != undecided || fetched <= s.c.sizes.chunk/16 {
		return m, nil
	}
	missing, all, err := s.estimateDifference(a)
	if err != nil {
		return undecided, err
	}
	m := byDifference
	if missing > wholeAbove*all && s.t.HasRoom(uint64(roomFactor*all)) {
		m = wholeSubtrees
	}
	s.method.Store(int32(m))
	s.c.cfg.Logger.Info().Float64("changed", missing/all).Bool("whole", m == wholeSubtrees).
		Msg("sync: compared the state with the own one")
	return m, nil
}

// estimateDifference returns about how many bytes of the state the newest checkpoint lacks, and the size of the state.
// It walks the tree level by level, and follows only a sample of each large level. Small parts of the tree end early,
// so the sample goes to the large ones. All nodes are verified: a peer cannot influence the result.
func (s *scheduler) estimateDifference(a *attempt) (missing, all float64, err error) {
	weight := 1.0 // how many nodes of its level a node of the sample stands for
	for level := []nodeRef{{hash: merkle.Hash(s.root)}}; len(level) > 0; {
		var below []nodeRef
		err := s.eachNode(a, level, func(at nodeRef, enc []byte, local bool) error {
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
			// The hashes are as good as random numbers, and the same in each run.
			slices.SortFunc(below, func(x, y nodeRef) int { return bytes.Compare(x.hash[:], y.hash[:]) })
			level = below[:sampledNodes]
			weight *= float64(len(below)) / sampledNodes
		}
	}
	return missing, all, nil
}

// eachNode calls visit with each node of a list. It fetches only those that the newest checkpoint lacks.
func (s *scheduler) eachNode(a *attempt, list []nodeRef, visit func(at nodeRef, enc []byte, local bool) error) error {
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
