package blockstore

// RetentionTime returns the value that was last passed to [Store.SaveRetentionTime]. It returns 0 if there is none, or
// if the record is unreadable.
func (s *Store) RetentionTime() (timeMs int64) {
	v, err := read(s.db, "load retention time", []byte(metaRetention), decodeUint64)
	if err != nil {
		return 0
	}
	return int64(v)
}

// SaveRetentionTime queues a write of the time from which the node measures the age of its blocks, in Unix
// milliseconds, and returns immediately. Even without sync, the write becomes durable no later than any deletion by a
// subsequent call of [Store.PruneBlocks].
func (s *Store) SaveRetentionTime(timeMs int64, sync bool) {
	w := &backgroundWrite{set: []keyValue{{[]byte(metaRetention), encodeUint64(uint64(timeMs))}}}
	s.enqueueBackground(w, sync)
}
