package blockstore

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/baton-ha/baton/blockstore/block"
)

// chainPosition is the position that a vote reports: up to the tip, the own chain is a prefix of the chain of the
// leader of syncedTerm.
type chainPosition struct {
	syncedTerm uint64
	height     block.Height
	tip        block.Hash
}

// less compares positions as votes do: by term, then by height.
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

// decodeChainPosition decodes the first chainPositionBytes of b.
func decodeChainPosition(b []byte) chainPosition {
	return chainPosition{
		syncedTerm: binary.BigEndian.Uint64(b), height: block.Height(binary.BigEndian.Uint64(b[8:])),
		tip: block.Hash(b[16:48]),
	}
}

// dirID identifies a data directory for its whole life, so that the journal of another directory is detected.
type dirID [16]byte

// groupCopy is the copy of a group: its number and its batch in Pebble's encoding.
type groupCopy struct {
	seq   uint64
	batch []byte
}

// journalRecord is a record of the journal, written before its groups are acknowledged.
type journalRecord struct {
	directory    dirID
	mirrorBytes  uint32 // bytes of a mirror
	at           uint32 // offset of the record in a mirror
	number       uint64 // grows by one with each record
	sessionStart uint64 // number of the first record since the directory was opened
	// The record covers all groups up to seq. Pebble's log had synced all groups before firstUnsynced when the record
	// was written.
	seq, firstUnsynced uint64
	position           chainPosition
	nacked             uint64
	election           []byte
	// groups is the number of copied groups, the last of which is seq. It is 0 if Pebble's log had synced all of them.
	groups uint32
	// copies holds the copied groups. A record that was read from the disk may lack damaged ones.
	copies []groupCopy
}

const (
	recordMagic   = "batonmrk"
	recordVersion = 2
	checksumBytes = 8
	// recordHeaderBytes is the size of everything before the election's hard state.
	recordHeaderBytes = len(recordMagic) + 4 + len(dirID{}) + 4 + 4 + 8 + 8 + 8 + 8 + chainPositionBytes + 8 + 4 +
		4 + 4
	// copyHeaderBytes is the size of the header of each copy.
	copyHeaderBytes = 8 + 4 + 4
	// pageBytes is the unit of the place and the size of records. It is a multiple of every disk's sector size, so that
	// writing one record never touches the sectors of another.
	pageBytes = 4096
)

var (
	castagnoli       = crc32.MakeTable(crc32.Castagnoli)
	errJournalRecord = errors.New("malformed journal record")
	errVersion       = errors.New("unknown version")
)

// encode appends the record to b and fills its last page with zeros:
//
//	magic || u32 version || dir || u32 mirror size || u32 offset || u64 number || u64 session start || u64 seq ||
//	u64 first unsynced || u64 synced term || u64 height || tip || u64 nacked || u32 groups || u32 bytes of groups ||
//	u32 bytes of election || election || first 8 bytes of the SHA-256 of everything before ||
//	groups, each u64 seq || u32 bytes || u32 CRC-32C || batch
//
// The checksum of a group covers its number, its length and the batch.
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
	b = binary.BigEndian.AppendUint64(b, r.nacked)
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

// journalRecordSize returns the size of a record with an election state and groups of these sizes.
func journalRecordSize(election, groups int) int {
	return (recordHeaderBytes + election + checksumBytes + groups + pageBytes - 1) / pageBytes * pageBytes
}

// size returns the size of the record on the disk.
func (r *journalRecord) size() int {
	n := 0
	for _, c := range r.copies {
		n += copyHeaderBytes + len(c.batch)
	}
	return journalRecordSize(len(r.election), n)
}

// looksLikeRecord is a cheap check that excludes most pages.
func looksLikeRecord(b []byte) bool {
	return len(b) >= recordHeaderBytes && string(b[:len(recordMagic)]) == recordMagic
}

// decodeJournalRecord decodes a record at the front of b, which may be longer. It returns an error if the part before
// the groups is damaged, and omits damaged groups. The record keeps parts of b.
func decodeJournalRecord(b []byte) (*journalRecord, error) {
	if !looksLikeRecord(b) {
		return nil, errJournalRecord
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
		return nil, fmt.Errorf("journal has version %d, this program reads version %d: %w", v, recordVersion,
			errVersion)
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
	r.nacked = u64()
	r.groups = u32()
	groups, election := uint64(u32()), uint64(u32())
	if uint64(recordHeaderBytes)+election+checksumBytes > uint64(len(b)) {
		return nil, errJournalRecord
	}
	end := recordHeaderBytes + int(election)
	if election > 0 {
		r.election = b[recordHeaderBytes:end:end]
	}
	if hash := sha256.Sum256(b[:end]); string(hash[:checksumBytes]) != string(b[end:end+checksumBytes]) {
		return nil, errors.New("checksum mismatch")
	}
	if uint64(r.groups) > r.seq || r.firstUnsynced > r.seq+1 || r.sessionStart > r.number {
		return nil, errJournalRecord
	}
	rest := b[end+checksumBytes:]
	if groups < uint64(len(rest)) {
		rest = rest[:groups]
	}
	for next := r.seq - uint64(r.groups) + 1; next <= r.seq && len(rest) >= copyHeaderBytes; next++ {
		seq, n := binary.BigEndian.Uint64(rest), uint64(binary.BigEndian.Uint32(rest[8:]))
		if seq != next || n > uint64(len(rest)-copyHeaderBytes) {
			break // the length is damaged too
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

// complete reports whether no group is missing.
func (r *journalRecord) complete() bool { return len(r.copies) == int(r.groups) }
