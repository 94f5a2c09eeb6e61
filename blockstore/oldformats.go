package blockstore

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// oldestFormat is the oldest format that [Convert] accepts. The chains of earlier formats have other state roots.
const oldestFormat = 7

// formatStep converts the records of a database from one format to the next.
type formatStep struct {
	// prefixes selects the keys of the records that change. It is sorted.
	prefixes []string
	// convert returns the replacement of such a record, or a nil key to drop the record. A changed key must not have
	// one of the prefixes. The result may alias the arguments. A malformed record must stay malformed, so that the
	// node finds and repairs it later.
	convert func(key, value []byte) (newKey, newValue []byte)
}

// formatSteps contains a step for each format from [oldestFormat] on, except for the current format.
var formatSteps = [formatVersion - oldestFormat]formatStep{
	// Format 7 stored the last term in which the node had refused a block. Nothing is committed on account of a
	// refusal, so the node may forget it.
	7 - oldestFormat: {
		prefixes: []string{"mnacked"},
		convert:  func(_, _ []byte) (_, _ []byte) { return nil, nil },
	},
	8 - oldestFormat: {prefixes: []string{"b", "c", "e", "p", "w"}, convert: convertFromFormat8},
}

// convertFromFormat8 tags blocks, events and write sets as plain records (see compress.go), and moves the terms of
// commit certificates from the prefix c. It does not compress the records, because some would then take more space in
// Pebble's compressed tables, and no check of the free space could predict how much.
func convertFromFormat8(key, value []byte) (newKey, newValue []byte) {
	switch key[0] {
	case spaceBlock:
		hashBytes := min(len(value), block.HashBytes)
		return key, slices.Concat(value[:hashBytes], []byte{tagPlain}, value[hashBytes:])
	case 'c':
		return append([]byte{spaceCTerm}, key[1:]...), value
	case spaceSubtree:
		// These records do not say reliably which subtrees link to others, and an install that trusted them could
		// delete part of its state. The download starts again, and deletes the nodes that have no record.
		return nil, nil
	default:
		return key, slices.Concat([]byte{tagPlain}, value)
	}
}

// decodeOldJournalRecord is like [decodeJournalRecord], but also accepts version 2, which format 7 used. Its header has
// one more field after the chain position: the term of the last refusal.
func decodeOldJournalRecord(b []byte) (*journalRecord, error) {
	const (
		versionAt    = len(recordMagic)
		refusalAt    = recordHeaderBytes - 3*4 // followed by the number of groups, their size, and the election's size
		refusalBytes = 8
		headerBytes  = recordHeaderBytes + refusalBytes
	)
	if len(b) < headerBytes || binary.BigEndian.Uint32(b[versionAt:]) != 2 {
		return decodeJournalRecord(b)
	}
	groups := uint64(binary.BigEndian.Uint32(b[headerBytes-8:]))
	end := uint64(headerBytes) + uint64(binary.BigEndian.Uint32(b[headerBytes-4:]))
	if end+checksumBytes > uint64(len(b)) {
		return nil, errMalformedJournalRecord
	}
	if sum := sha256.Sum256(b[:end]); !bytes.HasPrefix(b[end:], sum[:checksumBytes]) {
		return nil, errMalformedJournalRecord
	}
	head := slices.Concat(b[:refusalAt], b[refusalAt+refusalBytes:end])
	binary.BigEndian.PutUint32(head[versionAt:], recordVersion)
	sum, rest := sha256.Sum256(head), b[end+checksumBytes:]
	return decodeJournalRecord(slices.Concat(head, sum[:checksumBytes], rest[:min(groups, uint64(len(rest)))]))
}
