package blockstore

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/baton-ha/baton/blockstore/block"
)

// chainPosition describes how up to date a chain is, as reported in votes. The local chain, which ends at height with
// the hash tip, is a prefix of the chain of the leader of syncedTerm.
type chainPosition struct {
	syncedTerm uint64
	height     block.Height
	tip        block.Hash
}

// less orders positions the way elections do: by synced term, then by height.
func (p chainPosition) less(o chainPosition) bool {
	if p.syncedTerm != o.syncedTerm {
		return p.syncedTerm < o.syncedTerm
	}
	return p.height < o.height
}

const chainPositionBytes = 8 + 8 + 32

func (p chainPosition) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, p.syncedTerm)
	b = binary.BigEndian.AppendUint64(b, uint64(p.height))
	return append(b, p.tip[:]...)
}

// decodeChainPosition decodes the first [chainPositionBytes] of b.
func decodeChainPosition(b []byte) chainPosition {
	return chainPosition{
		syncedTerm: binary.BigEndian.Uint64(b), height: block.Height(binary.BigEndian.Uint64(b[8:])),
		tip: block.Hash(b[16:48]),
	}
}

// dirID is a random id that a data directory keeps for its lifetime. Both the database and the journal store it, so
// that we can detect a journal that belongs to another directory.
type dirID [16]byte

// groupCopy is the journal's copy of a write group: its sequence number and its encoded Pebble batch.
type groupCopy struct {
	seq   uint64
	batch []byte
}

// journalRecord is one record in the journal. It is made durable before the write groups that it covers are
// acknowledged.
type journalRecord struct {
	directory    dirID
	mirrorBytes  uint32 // size of each mirror
	at           uint32 // offset of the record in a mirror
	number       uint64 // incremented for each record
	sessionStart uint64 // number of the first record written since the directory was opened
	// The record covers all write groups up to seq. firstUnsynced is the first group that Pebble's WAL had not synced
	// when the record was written.
	seq, firstUnsynced uint64
	position           chainPosition
	election           []byte
	// groups is the number of write groups copied into the record, ending with group seq. It is 0 if Pebble's WAL had
	// already synced them all.
	groups uint32
	// copies holds the copied groups. In a record read from disk, corrupt groups are omitted.
	copies []groupCopy
}

const (
	recordMagic   = "batonmrk"
	recordVersion = 3
	checksumBytes = 8
	// recordHeaderBytes is the size of a record's fixed-length header, which precedes the election hard state.
	recordHeaderBytes = len(recordMagic) + 4 + len(dirID{}) + 4 + 4 + 8 + 8 + 8 + 8 + chainPositionBytes + 4 + 4 + 4
	// copyHeaderBytes is the size of the header of each copied group: sequence number, length and checksum.
	copyHeaderBytes = 8 + 4 + 4
	// pageBytes is the alignment of record offsets and sizes. It is a multiple of every disk's sector size, so writing
	// one record never touches a sector of another record.
	pageBytes = 4096
)

var (
	castagnoli                = crc32.MakeTable(crc32.Castagnoli)
	errMalformedJournalRecord = errors.New("malformed journal record")
	errUnknownVersion         = errors.New("unknown version")
)

// encode appends the record to b, padded with zeros to a whole number of pages:
//
//	magic || u32 version || dir || u32 mirror size || u32 offset || u64 number || u64 session start || u64 seq ||
//	u64 first unsynced || u64 synced term || u64 height || tip || u32 groups || u32 bytes of groups ||
//	u32 bytes of election || election || first 8 bytes of the SHA-256 of everything before ||
//	groups, each u64 seq || u32 bytes || u32 CRC-32C || batch
//
// Each group's checksum covers its sequence number, its length and its batch.
func (r *journalRecord) encode(b []byte) []byte {
	size := 0
	for _, c := range r.copies {
		size += copyHeaderBytes + len(c.batch)
	}
	start := len(b)
	b = append(b, recordMagic...)
	b = binary.BigEndian.AppendUint32(b, recordVersion)
	b = append(b, r.directory[:]...)
	b = binary.BigEndian.AppendUint32(b, r.mirrorBytes)
	b = binary.BigEndian.AppendUint32(b, r.at)
	for _, v := range []uint64{r.number, r.sessionStart, r.seq, r.firstUnsynced} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	b = r.position.append(b)
	for _, v := range []int{len(r.copies), size, len(r.election)} {
		b = binary.BigEndian.AppendUint32(b, uint32(v))
	}
	b = append(b, r.election...)
	hash := sha256.Sum256(b[start:])
	b = append(b, hash[:checksumBytes]...)
	for _, c := range r.copies {
		b = binary.BigEndian.AppendUint64(b, c.seq)
		b = binary.BigEndian.AppendUint32(b, uint32(len(c.batch)))
		b = binary.BigEndian.AppendUint32(b, c.checksum())
		b = append(b, c.batch...)
	}
	return append(b, make([]byte, journalRecordSize(len(r.election), size)-(len(b)-start))...)
}

func (c groupCopy) checksum() uint32 {
	var head [8 + 4]byte
	binary.BigEndian.PutUint64(head[:], c.seq)
	binary.BigEndian.PutUint32(head[8:], uint32(len(c.batch)))
	return crc32.Update(crc32.Checksum(head[:], castagnoli), castagnoli, c.batch)
}

// journalRecordSize returns the padded size of a record, given the sizes in bytes of its election state and its
// groups.
func journalRecordSize(election, groups int) int {
	return (recordHeaderBytes + election + checksumBytes + groups + pageBytes - 1) / pageBytes * pageBytes
}

// size returns the size of the record on disk, including padding.
func (r *journalRecord) size() int {
	n := 0
	for _, c := range r.copies {
		n += copyHeaderBytes + len(c.batch)
	}
	return journalRecordSize(len(r.election), n)
}

// looksLikeRecord reports whether b starts with the record magic. It is a cheap way to rule out most pages.
func looksLikeRecord(b []byte) bool {
	return len(b) >= recordHeaderBytes && string(b[:len(recordMagic)]) == recordMagic
}

// decodeJournalRecord decodes the record at the start of b, ignoring any bytes after it. It returns an error if the
// header or the hard state is corrupt, but simply omits corrupt groups. The returned record aliases b.
func decodeJournalRecord(b []byte) (*journalRecord, error) {
	if !looksLikeRecord(b) {
		return nil, errMalformedJournalRecord
	}
	at := len(recordMagic)
	u32 := func() (v uint32) {
		v, at = binary.BigEndian.Uint32(b[at:]), at+4
		return v
	}
	u64 := func() (v uint64) {
		v, at = binary.BigEndian.Uint64(b[at:]), at+8
		return v
	}
	if v := u32(); v != recordVersion {
		return nil, fmt.Errorf("journal has version %d, but this binary reads version %d: %w", v, recordVersion,
			errUnknownVersion)
	}
	var r journalRecord
	at += copy(r.directory[:], b[at:])
	r.mirrorBytes, r.at = u32(), u32()
	r.number = u64()
	r.sessionStart = u64()
	r.seq = u64()
	r.firstUnsynced = u64()
	r.position = decodeChainPosition(b[at:])
	at += chainPositionBytes
	r.groups = u32()
	groups, election := uint64(u32()), uint64(u32())
	if uint64(recordHeaderBytes)+election+checksumBytes > uint64(len(b)) {
		return nil, errMalformedJournalRecord
	}
	end := recordHeaderBytes + int(election)
	if election > 0 {
		r.election = b[recordHeaderBytes:end:end]
	}
	if hash := sha256.Sum256(b[:end]); string(hash[:checksumBytes]) != string(b[end:end+checksumBytes]) {
		return nil, errors.New("checksum mismatch")
	}
	if uint64(r.groups) > r.seq || r.firstUnsynced > r.seq+1 || r.sessionStart > r.number {
		return nil, errMalformedJournalRecord
	}
	rest := b[end+checksumBytes:]
	if groups < uint64(len(rest)) {
		rest = rest[:groups]
	}
	for next := r.seq - uint64(r.groups) + 1; next <= r.seq && len(rest) >= copyHeaderBytes; next++ {
		seq, n := binary.BigEndian.Uint64(rest), uint64(binary.BigEndian.Uint32(rest[8:]))
		if seq != next || n > uint64(len(rest)-copyHeaderBytes) {
			break // the group's header is corrupt, so later groups cannot be located
		}
		end := copyHeaderBytes + int(n)
		c := groupCopy{seq: seq, batch: rest[copyHeaderBytes:end:end]}
		if c.checksum() == binary.BigEndian.Uint32(rest[12:]) {
			r.copies = append(r.copies, c)
		}
		rest = rest[end:]
	}
	return &r, nil
}

// isComplete reports whether all of the record's groups were decoded intact.
func (r *journalRecord) isComplete() bool { return len(r.copies) == int(r.groups) }
