package blockstore

import (
	"cmp"
	"fmt"

	"github.com/baton-ha/baton/blockstore/merkle"
)

// MarkStateCorrupt records that the stored state is corrupt, so that the node does not use it after a restart; see
// [Store.ResetState]. It blocks until the record is durable.
func (s *Store) MarkStateCorrupt() error {
	w := &backgroundWrite{set: []keyValue{{[]byte(metaStateCorrupt), []byte{1}}}}
	if err := s.writeBackground(w, true); err != nil {
		return fmt.Errorf("record corruption: %w", err)
	}
	return nil
}

// StateCorrupt reports whether [Store.MarkStateCorrupt] has been called since the last [Store.ResetState]. It reads
// from disk.
func (s *Store) StateCorrupt() (bool, error) {
	_, marked, err := readOptional(s.db, "load corruption flag", metaStateCorrupt, decodeOpaque)
	return marked, err
}

// WalkState reads and verifies the state nodes of checkpoint c, starting at tree position from (see [merkle.Map.Walk]).
// It returns an error, such as a [*merkle.CorruptionError], for the first missing or corrupt node. It calls visit with
// the position and size of each intact node, and stops if visit returns an error. visit may retain pos.
func (s *Store) WalkState(c Checkpoint, from []byte, visit func(pos []byte, size int) error) error {
	m, err := merkle.Load(s, c.Root, c.RootNode, merkle.WithCacheBytes(0))
	if err != nil {
		return err
	}
	var stopped error
	err = m.Walk(nil, from, func(pos, enc []byte) bool {
		stopped = visit(pos, len(enc))
		return stopped == nil
	})
	return cmp.Or(err, stopped)
}

// ResetState atomically deletes all checkpoints after c, or every checkpoint if c is nil. The node must then
// re-execute the blocks after c, which requires the entire chain if c is nil. The deleted states must no longer be in
// use. ResetState blocks until the change is durable.
func (s *Store) ResetState(c *Checkpoint) error {
	s.maintenance.Lock()
	defer s.maintenance.Unlock()
	w := &backgroundWrite{resetState: true, resetTo: c, del: [][]byte{[]byte(metaStateCorrupt)}}
	var to Checkpoint
	if c != nil {
		to = *c
		w.set = []keyValue{{[]byte(metaCheckpoint), c.encode()}}
	} else {
		w.del = append(w.del, []byte(metaCheckpoint))
	}
	w.clear = [][2][]byte{
		{seqKey(spaceNode, uint64(to.NextNode)), {spaceNode + 1}},
		{seqKey(spaceRetired, to.Seq+1), {spaceRetired + 1}},
		{seqKey(spaceCheckpoint, to.Seq+1), {spaceCheckpoint + 1}},
		{{spaceSubtree}, {spaceSubtree + 1}},
	}
	if err := s.writeBackground(w, true); err != nil {
		return fmt.Errorf("reset state: %w", err)
	}
	return nil
}

func (g *group) resetState(c *Checkpoint) {
	if c == nil {
		invariant(g.next.history.base <= 1, "all state dropped, blocks start at %d", g.next.history.base)
		g.next.checkpoint, g.next.hasCheckpoint = Checkpoint{}, false
		return
	}
	invariant(g.next.history.base <= c.Height && c.Seq <= g.next.checkpoint.Seq,
		"state reset to %+v, blocks start at %d", *c, g.next.history.base)
	g.next.checkpoint, g.next.hasCheckpoint = *c, true
}
