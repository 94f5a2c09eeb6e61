package blockstore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
)

// journalScan holds the content of a journal as it was found.
type journalScan struct {
	exists bool
	bytes  int // size of the file
	// newest is the record with the highest number that is complete, if necessary with parts from both mirrors. It is
	// nil if there is none.
	newest *journalRecord
	// foreign is a record of another directory than newest's, if there is one.
	foreign *journalRecord
	// copies holds, by number, the copied groups since the directory was last opened.
	copies map[uint64]groupCopy
	// highestNumber is the highest number of any record, complete or not.
	highestNumber uint64
	// damage describes the unreadable parts that should be readable.
	damage []error
}

// scanJournal reads the journal of a directory. It does not compare the records with the database.
func scanJournal(fs vfs.FS, dir string) (*journalScan, error) {
	f := &journalScan{copies: map[uint64]groupCopy{}}
	// Without readahead the page cache gets the file page by page, see createChunkBytes.
	file, err := fs.Open(fs.PathJoin(dir, journalName), vfs.RandomReadsOption)
	if errors.Is(err, os.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open journal: %w", err)
	}
	f.exists = true
	all, err := f.readAll(file)
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("read journal: %w", err)
	}
	f.collect(all)
	return f, nil
}

// maxJournalBytes bounds how much of the file is read.
const maxJournalBytes = 64 << 20

// readAll returns the content of the file, with zeros in place of unreadable pages. A bad sector must not hide the
// rest.
func (s *journalScan) readAll(file vfs.File) ([]byte, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	s.bytes = int(min(info.Size(), maxJournalBytes))
	all := make([]byte, s.bytes)
	const chunk = 64 * pageBytes
	for at := 0; at < len(all); at += chunk {
		part := all[at:min(at+chunk, len(all))]
		if _, err := file.ReadAt(part, int64(at)); err == nil || errors.Is(err, io.EOF) {
			continue
		}
		for i := 0; i < len(part); i += pageBytes {
			page := part[i:min(i+pageBytes, len(part))]
			if _, err := file.ReadAt(page, int64(at+i)); err != nil && !errors.Is(err, io.EOF) {
				clear(page)
				s.damage = append(s.damage, fmt.Errorf("journal at %d: %w", at+i, err))
			}
		}
	}
	return all, nil
}

// mirrored holds the two copies of a record. A copy is nil if its header is damaged.
type mirrored [2]*journalRecord

// merged returns the record with all groups that are intact in at least one copy.
func (m mirrored) merged() *journalRecord {
	if m[0] == nil || m[1] == nil || m[0].complete() {
		if m[0] == nil {
			return m[1]
		}
		return m[0]
	}
	r := *m[0]
	r.copies = slices.Concat(r.copies, m[1].copies)
	slices.SortFunc(r.copies, func(a, b groupCopy) int { return cmp.Compare(a.seq, b.seq) })
	r.copies = slices.CompactFunc(r.copies, func(a, b groupCopy) bool { return a.seq == b.seq })
	return &r
}

// recordKey identifies a record. The number alone does not: after a crash in the middle of a write, the same number is
// written again at another place.
type recordKey struct {
	number, sessionStart uint64
	at                   uint32
}

// collect finds the records, which may begin on any page, and combines the copies from both mirrors.
func (s *journalScan) collect(all []byte) {
	found := map[recordKey]*mirrored{}
	for at := 0; at < len(all); at += pageBytes {
		if !looksLikeRecord(all[at:]) {
			continue
		}
		r, err := decodeJournalRecord(all[at:])
		if errors.Is(err, errVersion) {
			s.damage = append(s.damage, err)
		}
		mirror := 0
		if err == nil && uint64(at) >= uint64(r.mirrorBytes) {
			mirror = 1
		}
		if err != nil || r.mirrorBytes == 0 || uint64(at) != uint64(mirror)*uint64(r.mirrorBytes)+uint64(r.at) {
			continue // if the record is needed, it will be missed below
		}
		p := recordKey{number: r.number, sessionStart: r.sessionStart, at: r.at}
		if found[p] == nil {
			found[p] = &mirrored{}
		}
		found[p][mirror] = r
		s.highestNumber = max(s.highestNumber, r.number)
	}
	for _, t := range found {
		if r := t.merged(); r.complete() && (s.newest == nil || r.number > s.newest.number) {
			s.newest = r
		}
	}
	if s.newest == nil {
		return
	}
	for _, t := range found {
		for _, r := range t {
			if r != nil && r.directory != s.newest.directory {
				s.foreign = r
			}
		}
		r := t.merged()
		if r.number > s.newest.number || r.sessionStart != s.newest.sessionStart {
			continue // never acknowledged, or from an earlier run and therefore in the database
		}
		for _, c := range r.copies {
			s.copies[c.seq] = c
		}
	}
	s.compareMirrors(found)
}

// compareMirrors reports the records that are intact in one mirror only, except for those that may have been
// overwritten.
func (s *journalScan) compareMirrors(found map[recordKey]*mirrored) {
	n := s.newest
	// A crash may have interrupted the write of the next record. It is damaged in one mirror or in both.
	share := int(n.mirrorBytes) / maxRecordShare
	next := []extent{{at: int(n.at) + n.size(), size: share}, {size: share}}
	for _, t := range found {
		r := t.merged()
		e := extent{at: int(r.at), size: r.size()}
		older := r.number != n.number
		if r.number > n.number || r.sessionStart != n.sessionStart || older &&
			(r.seq < n.firstUnsynced || e.overlaps(next[0]) || e.overlaps(next[1])) {
			continue
		}
		for i := range t {
			if t[i] == nil || !t[i].complete() {
				s.damage = append(s.damage,
					fmt.Errorf("mirror %d of the journal is damaged at %d: %w", i, r.at, errJournalRecord))
			}
		}
	}
}

// used reports whether the journal belongs to a directory that has data.
func (s *journalScan) used() bool { return s.newest != nil && s.newest.seq > 0 }

// copiesAfter returns the copied groups after a number, up to the newest one. It stops at the first missing group and
// then returns false.
func (s *journalScan) copiesAfter(after uint64) (out []groupCopy, all bool) {
	for seq := after + 1; seq <= s.newest.seq; seq++ {
		c, ok := s.copies[seq]
		if !ok {
			return out, false
		}
		out = append(out, c)
	}
	return out, true
}

// logDamage logs the unreadable parts.
func (s *journalScan) logDamage(log zerolog.Logger) {
	for _, err := range s.damage {
		log.Warn().Err(err).Msg("store: a part of the journal is damaged; the other copy is complete")
	}
}
