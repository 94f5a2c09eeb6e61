package blockstore

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// journalName is the journal's file name in the data directory.
	journalName = "journal"
	// mirrorBytes is the size of one of the journal's two mirrors.
	mirrorBytes = 4 << 20
	// maxRecordShare limits a record to this fraction of a mirror, so that the newest record and the next one always
	// fit.
	maxRecordShare = 4
	// createChunkBytes is the size of one write while the file is created. Linux keeps the data of one write in the
	// page cache as one piece, and later scans the whole piece for each page of it that is overwritten.
	createChunkBytes = 16 * pageBytes
)

// journal is the file that a synced group waits for. It is a ring of records, written to two mirrors:
//
//	mirror 0: | record | record | record | free ...     4 MiB, each record begins on a page of 4 KiB
//	mirror 1: | record | record | record | free ...     the same data, directly behind mirror 0
//
// A record holds the promised position, the hard state of both layers and a copy of every group that no earlier record
// holds. It goes to both mirrors, then one fdatasync covers both, then the groups are acknowledged. Pebble's log has
// the same groups by that time, but may sync them later (walsync.go). A record is overwritten only when Pebble's log
// has synced its groups and a newer record is durable.
//
// An acknowledged record is intact in both mirrors, and the mirrors are at least 3 MiB apart, so one damaged range
// shorter than that cannot destroy both copies. A record that is intact in neither mirror was therefore never
// acknowledged, and recovery ignores it.
//
// Two kinds of groups have no copy in a record: groups that are too large, and groups whose data looks like the start
// of a record. The store syncs them in Pebble's log before it writes the record.
//
// A journal is not safe for concurrent use.
type journal struct {
	file         vfs.File
	directory    dirID
	mirrorBytes  int    // size of a mirror
	number       uint64 // number of the newest record
	sessionStart uint64 // number of the first record since the directory was opened
	inUse        []extent
	buf          []byte        // the record that encode made
	next         extent        // its place
	written      atomic.Uint64 // bytes in both mirrors, for Store.Written

	// Groups that Pebble's log has and no record.
	pending      []groupCopy
	pendingBytes int
	overflow     bool // pending does not fit a record and is incomplete
}

// extent is the place of a record that must not be overwritten. The list is ordered by age and always contains the
// newest record.
type extent struct {
	seq      uint64
	at, size int
}

func (e extent) overlaps(o extent) bool { return e.at < o.at+o.size && o.at < e.at+e.size }

// createJournal creates the journal of a new directory and syncs file and directory. It replaces the file of an
// interrupted attempt.
func createJournal(fs vfs.FS, dir string, ring int) (*journal, error) {
	j := &journal{mirrorBytes: ring, number: 1, sessionStart: 1}
	if _, err := rand.Read(j.directory[:]); err != nil {
		return nil, fmt.Errorf("draw directory id: %w", err)
	}
	first := (&journalRecord{
		directory: j.directory, mirrorBytes: uint32(ring), number: 1, sessionStart: 1,
		firstUnsynced: 1,
	}).encode(nil)
	j.inUse = []extent{{size: len(first)}}
	// The file gets its full size now, so that later writes only overwrite.
	all := make([]byte, 2*ring)
	copy(all, first)
	copy(all[ring:], first)
	name := fs.PathJoin(dir, journalName)
	file, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, fmt.Errorf("create journal: %w", err)
	}
	for part := range slices.Chunk(all, createChunkBytes) {
		if _, err := file.Write(part); err != nil {
			return nil, errors.Join(fmt.Errorf("write journal: %w", err), file.Close())
		}
	}
	if err := errors.Join(file.Sync(), file.Close(), SyncDir(fs, dir)); err != nil {
		return nil, fmt.Errorf("sync journal: %w", err)
	}
	return j, j.open(fs, dir)
}

// openJournal opens an existing journal. It continues after the newest record.
func openJournal(fs vfs.FS, dir string, found *journalScan) (*journal, error) {
	n := found.newest
	j := &journal{
		directory: n.directory, mirrorBytes: int(n.mirrorBytes), number: found.highestNumber,
		sessionStart: found.highestNumber + 1,
	}
	j.inUse = []extent{{seq: n.seq, at: int(n.at), size: n.size()}}
	return j, j.open(fs, dir)
}

func (j *journal) open(fs vfs.FS, dir string) error {
	file, err := fs.OpenReadWrite(fs.PathJoin(dir, journalName), vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("open journal: %w", err)
	}
	j.file = file
	return nil
}

// buffer adds a group, which is about to be written to Pebble's log, to the next record. It keeps repr.
func (j *journal) buffer(seq uint64, repr []byte, electionBytes int) {
	if j.overflow || journalRecordSize(electionBytes,
		j.pendingBytes+copyHeaderBytes+len(repr)) > j.mirrorBytes/maxRecordShare {
		j.dropPending()
		j.overflow = true
		return
	}
	j.pending = append(j.pending, groupCopy{seq: seq, batch: repr})
	j.pendingBytes += copyHeaderBytes + len(repr)
}

// dropPending removes the pending groups, which are durable now.
func (j *journal) dropPending() {
	clear(j.pending)
	j.pending = j.pending[:0]
	j.pendingBytes = 0
	j.overflow = false
}

// reserve returns a free place for a record of the given size. Pebble's log has synced all groups up to logged. It
// returns false if there is no free place before the log has synced more.
func (j *journal) reserve(size int, logged uint64) (at int, ok bool) {
	for len(j.inUse) > 1 && j.inUse[0].seq <= logged {
		j.inUse = j.inUse[1:]
	}
	last := j.inUse[len(j.inUse)-1]
	next := extent{at: last.at + last.size, size: size}
	if next.at+size > j.mirrorBytes {
		next.at = 0
	}
	for _, e := range j.inUse {
		if e.overlaps(next) {
			return 0, false
		}
	}
	return next.at, true
}

// nearlyFull reports whether Pebble's log should be synced soon, so that reserve finds a free place.
func (j *journal) nearlyFull() bool {
	n := 0
	for _, e := range j.inUse {
		n += e.size
	}
	return n > j.mirrorBytes/2
}

// nextSize returns the size of the next record, with all pending groups.
func (j *journal) nextSize(electionBytes int) int {
	return journalRecordSize(electionBytes, j.pendingBytes)
}

// errNoCopy is returned by encode if a record cannot hold the pending groups: they are too large, or recovery could
// mistake one of their pages for another record.
var errNoCopy = errors.New("the groups cannot be in a record")

// containsMagic reports whether a page of a record, except for the first, begins like a record. Groups contain the
// transactions of clients as they were sent, and recovery looks for records on every page.
func containsMagic(rec []byte) bool {
	for at := pageBytes; at < len(rec); at += pageBytes {
		if bytes.HasPrefix(rec[at:], []byte(recordMagic)) {
			return true
		}
	}
	return false
}

// encode makes the next record, for the place that reserve returned. The record covers all groups up to st.seq.
// Pebble's log has synced all groups before first. If encode returns an error, write must not be called.
func (j *journal) encode(st *summary, first uint64, at int) error {
	if j.overflow {
		return errNoCopy
	}
	r := journalRecord{
		directory: j.directory, mirrorBytes: uint32(j.mirrorBytes), at: uint32(at), number: j.number + 1,
		sessionStart: j.sessionStart, seq: st.seq, firstUnsynced: first,
		position: st.promisedPosition(), nacked: st.nacked, election: st.election, copies: j.pending,
	}
	j.buf = r.encode(j.buf[:0])
	invariant(len(j.buf) <= j.mirrorBytes/maxRecordShare, "a record of %d bytes does not fit", len(j.buf))
	if len(j.pending) > 0 && containsMagic(j.buf) {
		return errNoCopy
	}
	j.next = extent{seq: st.seq, at: at, size: len(j.buf)}
	return nil
}

// write writes the record of encode to both mirrors, and syncs them.
func (j *journal) write() error {
	j.number++
	for mirror := range 2 {
		if _, err := j.file.WriteAt(j.buf, int64(mirror*j.mirrorBytes+j.next.at)); err != nil {
			return fmt.Errorf("write journal: %w", err)
		}
	}
	if err := j.file.SyncData(); err != nil {
		return fmt.Errorf("sync journal: %w", err)
	}
	j.written.Add(2 * uint64(len(j.buf)))
	j.inUse = append(j.inUse, j.next)
	j.dropPending()
	return nil
}
