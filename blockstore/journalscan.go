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

// journalScan holds the records that [scanJournal] found in the journal file.
type journalScan struct {
	exists bool
	bytes  int // size of the file
	// latest is the highest-numbered complete record, or nil if there is none. It may be assembled from parts of both
	// mirrors.
	latest *journalRecord
	// foreign, if not nil, is a record whose directory id differs from the id in latest.
	foreign *journalRecord
	// copies holds the write groups journaled since the directory was last opened, keyed by sequence number.
	copies map[uint64]groupCopy
	// highestNumber is the highest number of any record, complete or not.
	highestNumber uint64
	// corruption lists the errors for parts of the journal that are corrupt or unreadable but should not be.
	corruption []error
}

// scanJournal reads the journal of a directory. It does not compare the records with the database.
func scanJournal(fs vfs.FS, dir string) (*journalScan, error) {
	return scanJournalWith(fs, dir, decodeJournalRecord)
}

// scanJournalWith is like [scanJournal], but uses the given decoder for the records.
func scanJournalWith(fs vfs.FS, dir string, decode func([]byte) (*journalRecord, error)) (*journalScan, error) {
	f := &journalScan{copies: map[uint64]groupCopy{}}
	// Disable readahead, so that the file enters the page cache one page at a time. See [createChunkBytes] for why.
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
	f.collectRecords(all, decode)
	return f, nil
}

// maxJournalBytes limits how much of the journal file is read into memory.
const maxJournalBytes = 64 << 20

// readAll returns the content of the file, substituting zeros for unreadable pages so that one bad sector does not
// make the rest of the journal unreadable.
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
				s.corruption = append(s.corruption, fmt.Errorf("journal at offset %d: %w", at+i, err))
			}
		}
	}
	return all, nil
}

// mirroredRecord holds the copies of one record from the two mirrors. A copy is nil if its header is corrupt.
type mirroredRecord [2]*journalRecord

// merged returns the record with all groups that are intact in at least one copy.
func (m mirroredRecord) merged() *journalRecord {
	if m[0] == nil || m[1] == nil || m[0].isComplete() {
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

// recordKey uniquely identifies a journal record. The record number alone is not enough, because after a crash in the
// middle of a write the same number may be reused at another offset.
type recordKey struct {
	number, sessionStart uint64
	at                   uint32
}

// collectRecords searches every page of the file for the start of a record, and merges the copies from the two mirrors.
func (s *journalScan) collectRecords(all []byte, decode func([]byte) (*journalRecord, error)) {
	found := map[recordKey]*mirroredRecord{}
	for at := 0; at < len(all); at += pageBytes {
		if !looksLikeRecord(all[at:]) {
			continue
		}
		r, err := decode(all[at:])
		if errors.Is(err, errUnknownVersion) {
			s.corruption = append(s.corruption, err)
		}
		mirror := 0
		if err == nil && uint64(at) >= uint64(r.mirrorBytes) {
			mirror = 1
		}
		if err != nil || r.mirrorBytes == 0 || uint64(at) != uint64(mirror)*uint64(r.mirrorBytes)+uint64(r.at) {
			continue // skip it; if recovery needs this record, its absence is detected later
		}
		p := recordKey{number: r.number, sessionStart: r.sessionStart, at: r.at}
		if found[p] == nil {
			found[p] = &mirroredRecord{}
		}
		found[p][mirror] = r
		s.highestNumber = max(s.highestNumber, r.number)
	}
	for _, t := range found {
		if r := t.merged(); r.isComplete() && (s.latest == nil || r.number > s.latest.number) {
			s.latest = r
		}
	}
	if s.latest == nil {
		return
	}
	for _, t := range found {
		for _, r := range t {
			if r != nil && r.directory != s.latest.directory {
				s.foreign = r
			}
		}
		r := t.merged()
		if r.number > s.latest.number || r.sessionStart != s.latest.sessionStart {
			continue // never acknowledged, or from an earlier run and so already in the database
		}
		for _, c := range r.copies {
			s.copies[c.seq] = c
		}
	}
	s.compareMirrors(found)
}

// compareMirrors adds an error to s.corruption for each record that is intact in only one mirror, unless a later write
// may legitimately have overwritten it.
func (s *journalScan) compareMirrors(found map[recordKey]*mirroredRecord) {
	n := s.latest
	// A crash may have torn the write of the next record in either mirror, so ignore corruption in the two ranges
	// where that record could have been written.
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
			if t[i] == nil || !t[i].isComplete() {
				s.corruption = append(s.corruption,
					fmt.Errorf("journal mirror %d is corrupt at offset %d: %w", i, r.at, errMalformedJournalRecord))
			}
		}
	}
}

// hasGroups reports whether the journal has recorded at least one write group, in which case the database must not be
// empty.
func (s *journalScan) hasGroups() bool { return s.latest != nil && s.latest.seq > 0 }

// groupsAfter returns the journaled write groups from sequence number after+1 to the latest group. If a group is
// missing, it returns the groups before the gap and false.
func (s *journalScan) groupsAfter(after uint64) (out []groupCopy, all bool) {
	for seq := after + 1; seq <= s.latest.seq; seq++ {
		c, ok := s.copies[seq]
		if !ok {
			return out, false
		}
		out = append(out, c)
	}
	return out, true
}

// logCorruption logs a warning for each corrupt or unreadable part of the journal.
func (s *journalScan) logCorruption(log zerolog.Logger) {
	for _, err := range s.corruption {
		log.Warn().Err(err).Msg("store: part of the journal is corrupt; the other copy is complete")
	}
}
