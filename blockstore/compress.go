package blockstore

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/compress/s2"

	"github.com/baton-ha/baton/blockstore/block"
)

// A block, its events and its write set are each written at least four times: to both mirrors of the journal, to the
// WAL and to a table. Pebble compresses only the table, so the store compresses large records before all of these
// writes. Keys and hashes appear in JSON as 64 hex digits, which a fast compressor such as S2 cannot shorten, so the
// store first converts them to 32 bytes. That saves a quarter of the disk space in BenchmarkDiskGrowth (node/apptest).
//
//	record  = u8 0 || data, or
//	          u8 1 || u16 n || the first n bytes of the data || u32 size of the rest || S2 block of compact(the rest)
//	compact = literal || for each run of 64 lower-case hex digits: their 32 bytes || literal
//	literal = uvarint n || n bytes
//
// The first n bytes contain a block's header, which can therefore be read without decompressing anything.
//
// Compressed records never leave the store. S2's output differs between processors and library versions, so nothing
// that nodes must agree on may depend on it, or on its size.

const (
	tagPlain      = 0
	tagCompressed = 1

	// minCompressBytes is the size from which a record is compressed.
	minCompressBytes = 1 << 10
	// A record stays plain unless compression saves 1/minSavedShare of it, because every read pays for decompression.
	minSavedShare = 8
	// maxResultBytes is the most that a record of events or a write set may expand to. A larger one is stored plain.
	maxResultBytes = block.MaxEventsBytes
	// maxPooledBytes limits the total size of an idle codec's buffers. It is enough for a block of the default size.
	maxPooledBytes = 8 << 20

	hexRunBytes  = 32
	hexRunDigits = 2 * hexRunBytes
)

// recordCodec compresses and decompresses records, and holds the buffers that it reuses. It is not safe for concurrent
// use, and a slice that it returns is valid only until its next use.
type recordCodec struct{ data, compact, record []byte }

var recordCodecs = sync.Pool{New: func() any { return new(recordCodec) }}

func newRecordCodec() *recordCodec { return recordCodecs.Get().(*recordCodec) }

func (c *recordCodec) release() {
	c.trim()
	recordCodecs.Put(c)
}

// trim drops the buffers if an unusually large record has grown them. A busy store uses a pooled codec so often that
// the garbage collector would never free it.
func (c *recordCodec) trim() {
	if cap(c.data)+cap(c.compact)+cap(c.record) > maxPooledBytes {
		*c = recordCodec{}
	}
}

// encodeBlock returns the record of a block.
func (c *recordCodec) encodeBlock(b *block.Block) []byte {
	hash, headerBytes := b.Hash(), b.Size()
	for _, tx := range b.Txs {
		headerBytes -= tx.Size()
	}
	c.data = b.Append(slices.Grow(c.data[:0], b.Size()))
	return c.encode(hash[:], c.data, headerBytes, block.MaxBlockBytes)
}

// encodeEvents returns the record of a block's events.
func (c *recordCodec) encodeEvents(e *block.Events) []byte {
	c.data = e.Append(slices.Grow(c.data[:0], e.Size()))
	return c.encode(nil, c.data, 0, maxResultBytes)
}

// encodeWriteSet returns the record of a block's write set.
func (c *recordCodec) encodeWriteSet(writeSet []byte) []byte {
	return c.encode(nil, writeSet, 0, maxResultBytes)
}

// encode returns prefix followed by a record of data, whose first headBytes are never compressed. limit is the limit
// that readers pass to [recordCodec.decode].
func (c *recordCodec) encode(prefix, data []byte, headBytes, limit int) []byte {
	c.record = append(c.record[:0], prefix...)
	if len(data) >= minCompressBytes && len(data) <= limit {
		head, rest := data[:headBytes], data[headBytes:]
		c.compact = appendCompact(slices.Grow(c.compact[:0], maxCompactBytes(len(rest))), rest)
		c.record = binary.BigEndian.AppendUint16(append(c.record, tagCompressed), uint16(len(head)))
		c.record = binary.BigEndian.AppendUint32(append(c.record, head...), uint32(len(rest)))
		c.record = slices.Grow(c.record, s2.MaxEncodedLen(len(c.compact)))
		c.record = append(c.record, s2.Encode(c.record[len(c.record):], c.compact)...)
		if len(c.record)-len(prefix) <= len(data)-len(data)/minSavedShare {
			return c.record
		}
	}
	c.record = append(append(c.record[:len(prefix)], tagPlain), data...)
	return c.record
}

// splitRecord returns the uncompressed part of a record's data, and the encoded rest, which is nil if the record is
// plain.
func splitRecord(rec []byte) (head, rest []byte, err error) {
	if len(rec) >= 1 && rec[0] == tagPlain {
		return rec[1:], nil, nil
	}
	if len(rec) >= 3 && rec[0] == tagCompressed {
		if end := 3 + int(binary.BigEndian.Uint16(rec[1:])); end+4 < len(rec) {
			return rec[3:end], rec[end:], nil
		}
	}
	return nil, nil, errMalformedRecord
}

// decode returns a record's data, which aliases rec if the record is plain. It rejects a record that would expand to
// more than limit bytes before it allocates anything.
func (c *recordCodec) decode(rec []byte, limit int) ([]byte, error) {
	head, rest, err := splitRecord(rec)
	if err != nil || rest == nil {
		return head, err
	}
	declared, compressed := binary.BigEndian.Uint32(rest), rest[4:]
	if total := int64(len(head)) + int64(declared); total > int64(limit) {
		return nil, fmt.Errorf("%w: it expands to %d bytes, limit is %d", errMalformedRecord, total, limit)
	}
	size := int(declared)
	if n, err := s2.DecodedLen(compressed); err != nil || n > maxCompactBytes(size) || n < size/2 {
		return nil, errMalformedRecord
	}
	compact, err := s2.Decode(c.compact, compressed)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errMalformedRecord, err)
	}
	c.compact = compact
	c.data = slices.Grow(c.data[:0], len(head)+size)[:len(head)+size]
	if !expandCompact(c.data[copy(c.data, head):], compact) {
		return nil, errMalformedRecord
	}
	return c.data, nil
}

// decodeResultRecord returns the data in a record of events or of a write set. The result does not alias rec.
func decodeResultRecord(rec []byte) ([]byte, error) {
	c := newRecordCodec()
	defer c.release()
	data, err := c.decode(rec, maxResultBytes)
	return bytes.Clone(data), err
}

// maxCompactBytes returns the most that [appendCompact] appends for data of the given size. Each run saves more than
// the length of its literal costs, which leaves only the length of the first literal.
func maxCompactBytes(size int) int { return size + binary.MaxVarintLen32 }

// appendCompact appends data to buf, with each run of hex digits converted to bytes.
func appendCompact(buf, data []byte) []byte {
	// Testing a possible run from its end skips most bytes that are not part of one.
	for start := 0; start+hexRunDigits <= len(data); {
		run := (*[hexRunDigits]byte)(data[start:])
		i := hexRunDigits
		for i > 0 && isHexDigit[run[i-1]] {
			i--
		}
		if i > 0 {
			start += i
			continue
		}
		buf, _ = hex.AppendDecode(appendLiteral(buf, data[:start]), run[:]) // the digits are valid
		data, start = data[start+hexRunDigits:], 0
	}
	return appendLiteral(buf, data)
}

func appendLiteral(buf, literal []byte) []byte {
	return append(binary.AppendUvarint(buf, uint64(len(literal))), literal...)
}

// isHexDigit excludes the upper-case digits, which [expandCompact] could not restore.
var isHexDigit = [256]bool{
	'0': true, '1': true, '2': true, '3': true, '4': true, '5': true, '6': true, '7': true,
	'8': true, '9': true, 'a': true, 'b': true, 'c': true, 'd': true, 'e': true, 'f': true,
}

// expandCompact reverses [appendCompact]. It reports whether compact is well-formed and fills out exactly.
func expandCompact(out, compact []byte) bool {
	for {
		size, n := binary.Uvarint(compact)
		if n <= 0 || size > uint64(min(len(compact)-n, len(out))) {
			return false
		}
		copy(out, compact[n:][:size])
		out, compact = out[size:], compact[n:][size:]
		if len(compact) < hexRunBytes || len(out) < hexRunDigits {
			return len(compact) == 0 && len(out) == 0
		}
		expandRun((*[hexRunDigits]byte)(out), (*[hexRunBytes]byte)(compact))
		out, compact = out[hexRunDigits:], compact[hexRunBytes:]
	}
}

// expandRun is a faster [hex.Encode], which would make reading a receipt noticeably slower.
func expandRun(digits *[hexRunDigits]byte, run *[hexRunBytes]byte) {
	for i := 0; i <= hexRunBytes-8; i += 8 {
		from, to := (*[8]byte)(run[i:]), (*[16]byte)(digits[2*i:])
		*(*[2]byte)(to[0:]), *(*[2]byte)(to[2:]) = hexPairs[from[0]], hexPairs[from[1]]
		*(*[2]byte)(to[4:]), *(*[2]byte)(to[6:]) = hexPairs[from[2]], hexPairs[from[3]]
		*(*[2]byte)(to[8:]), *(*[2]byte)(to[10:]) = hexPairs[from[4]], hexPairs[from[5]]
		*(*[2]byte)(to[12:]), *(*[2]byte)(to[14:]) = hexPairs[from[6]], hexPairs[from[7]]
	}
}

// hexPairs contains the two hex digits of each byte.
var hexPairs = func() (pairs [256][2]byte) {
	for i := range pairs {
		hex.Encode(pairs[i][:], []byte{byte(i)})
	}
	return pairs
}()
