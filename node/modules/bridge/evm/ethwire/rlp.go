package ethwire

import (
	"errors"
	"math/big"
	"math/bits"
)

// errBadRLP is returned for input that is not the canonical RLP encoding of the expected values.
var errBadRLP = errors.New("malformed RLP")

const (
	rlpString = 0x80
	rlpList   = 0xc0
	rlpShort  = 55 // longest content whose length is in the first byte
)

func appendString(dst, s []byte) []byte {
	if len(s) == 1 && s[0] < rlpString {
		return append(dst, s[0])
	}
	return append(appendHead(dst, rlpString, len(s)), s...)
}

func appendUint(dst []byte, v uint64) []byte {
	return appendString(dst, new(big.Int).SetUint64(v).Bytes())
}

func appendList(dst, content []byte) []byte {
	return append(appendHead(dst, rlpList, len(content)), content...)
}

func appendHead(dst []byte, kind byte, length int) []byte {
	if length <= rlpShort {
		return append(dst, kind+byte(length))
	}
	n := new(big.Int).SetInt64(int64(length)).Bytes()
	return append(append(dst, kind+rlpShort+byte(len(n))), n...)
}

// rlpReader reads the items of a list. After a malformed item, err is set and all later items are zero.
type rlpReader struct {
	rest []byte
	err  error
}

func (r *rlpReader) fail() { r.rest, r.err = nil, errBadRLP }

// next returns the content of the next item, which must be of this kind.
func (r *rlpReader) next(kind byte) []byte {
	if len(r.rest) == 0 {
		r.fail()
		return nil
	}
	first := r.rest[0]
	if first < rlpString {
		if kind != rlpString {
			r.fail()
			return nil
		}
		content := r.rest[:1]
		r.rest = r.rest[1:]
		return content
	}
	if (first >= rlpList) != (kind == rlpList) {
		r.fail()
		return nil
	}
	r.rest = r.rest[1:]
	length := uint64(first - kind)
	if length > rlpShort {
		n := length - rlpShort // 1 to 8
		if uint64(len(r.rest)) < n || r.rest[0] == 0 {
			r.fail()
			return nil
		}
		length = 0
		for _, b := range r.rest[:n] {
			length = length<<8 | uint64(b)
		}
		r.rest = r.rest[n:]
		if length <= rlpShort {
			r.fail()
			return nil
		}
	}
	if length > uint64(len(r.rest)) {
		r.fail()
		return nil
	}
	content := r.rest[:length]
	r.rest = r.rest[length:]
	if kind == rlpString && length == 1 && content[0] < rlpString {
		r.fail()
		return nil
	}
	return content
}

// number reads the next item as a big-endian integer of at most maxBytes bytes. Leading zeros are an error.
func (r *rlpReader) number(maxBytes int) []byte {
	b := r.next(rlpString)
	if len(b) > maxBytes || (len(b) > 0 && b[0] == 0) {
		r.fail()
		return nil
	}
	return b
}

func (r *rlpReader) uint() (v uint64) {
	for _, b := range r.number(bits.UintSize / 8) {
		v = v<<8 | uint64(b)
	}
	return v
}

// end finishes reading the list. It returns an error if any item was malformed or if unread items remain.
func (r *rlpReader) end() error {
	if r.err == nil && len(r.rest) > 0 {
		r.fail()
	}
	return r.err
}
