package blockstore

import "fmt"

// ReclaimSpace makes Pebble return the space of pruned blocks to the file system, which then happens in the background.
// It does nothing until that space amounts to half a memtable, so it is cheap to call after each pruning step.
//
// Pebble normally drops deleted values only when later writes cause compactions, and a node with a full disk makes no
// such writes. A manual compaction would need free space for its output. A flushed range deletion instead lets Pebble
// unlink every table file that it covers.
func (s *Store) ReclaimSpace() error {
	s.maintenance.Lock()
	defer s.maintenance.Unlock()
	lowest := s.Base()
	if detached := s.DetachedRanges(); len(detached) > 0 {
		lowest = detached[0].From
	}
	if s.reclaimed = max(min(s.reclaimed, lowest), 1); s.reclaimed >= lowest { // genesis is never pruned
		return nil
	}
	w, due, size := &backgroundWrite{}, false, uint64(0)
	for _, space := range blockSpaces {
		// Always delete from height 1, to cover the files that straddled the end of the previous range.
		w.clear = append(w.clear, [2][]byte{heightKey(space, 1), heightKey(space, lowest)})
		bytes, err := s.db.EstimateDiskUsage(heightKey(space, s.reclaimed), heightKey(space, lowest-1))
		size += bytes
		due = due || err != nil || size >= s.opts.memTableBytes/2 // an unreadable file is worth deleting too
	}
	if !due {
		return nil
	}
	err := s.writeBackground(w, false)
	if err == nil {
		err = s.runUnlessFailed(s.db.Flush)
	}
	if err != nil {
		return fmt.Errorf("reclaim the space of pruned blocks: %w", err)
	}
	s.reclaimed = lowest
	return nil
}
