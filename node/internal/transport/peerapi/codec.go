package peerapi

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/baton-ha/baton/raftify/pkg/boundedmsgpack"
)

// ErrMalformed is returned when data from a peer cannot be decoded or is invalid.
var ErrMalformed = boundedmsgpack.ErrMalformed

// ErrUnknownKind is returned for a request or message of an unrecognized kind, which means that this binary is older
// than the peer's.
var ErrUnknownKind = errors.New("not supported by the receiving node, which runs an older binary")

// codecVersion is the first field of everything that this package encodes.
const codecVersion = 1

// encode returns a msgpack array that contains the codec version followed by the values. Each value must be a uint64
// or a []byte.
func encode(values ...any) []byte {
	const head = 9 // maximum size of a msgpack value's header
	size := 2 * head
	for _, v := range values {
		b, _ := v.([]byte)
		size += head + len(b)
	}
	buf := bytes.NewBuffer(make([]byte, 0, size))
	e := msgpack.NewEncoder(buf)
	e.UseCompactInts(true)
	if err := errors.Join(e.EncodeArrayLen(len(values)+1), e.EncodeUint(codecVersion)); err != nil {
		panic(fmt.Sprintf("peerapi: encode to memory: %v", err))
	}
	for _, v := range values {
		var err error
		switch v := v.(type) {
		case uint64:
			err = e.EncodeUint(v)
		case []byte:
			err = e.EncodeBytes(v)
		default:
			err = fmt.Errorf("type %T", v)
		}
		if err != nil {
			panic(fmt.Sprintf("peerapi: encode to memory: %v", err))
		}
	}
	return buf.Bytes()
}

// newReader returns a reader for data produced by encode. The data must contain at least minFields values.
func newReader(b []byte, minFields int) *boundedmsgpack.Reader {
	d, _ := newListReader(b, minFields)
	return d
}

// newListReader is like newReader, for messages that end with a variable-length list. It also returns the number of
// values.
func newListReader(b []byte, minFields int) (d *boundedmsgpack.Reader, fields int) {
	d = boundedmsgpack.New(b)
	n := d.Array(len(b))
	if n < minFields+1 {
		d.Fail("too few fields (%d)", n)
	}
	if v := d.Uint(); v != codecVersion {
		d.Fail("unsupported codec version %d", v)
	}
	return d, n - 1
}

// truncate truncates s to at most limit bytes.
func truncate(s string, limit int) []byte { return []byte(s[:min(len(s), limit)]) }
