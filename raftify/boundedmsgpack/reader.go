// Package boundedmsgpack reads msgpack that comes from a network or a disk. It checks each declared length against a
// limit and against the bytes that are there before it allocates: the msgpack library alone would allocate 4 GiB for 11
// bytes.
package boundedmsgpack

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/vmihailenco/msgpack/v5"
)

// ErrMalformed is returned when the bytes are not what the caller of a Reader expects.
var ErrMalformed = errors.New("malformed bytes")

// Reader reads a sequence of msgpack values. After the first failure all methods return zero values, so the caller
// checks Err or End once. Only the result of View shares memory with the input.
type Reader struct {
	all  []byte
	rest *bytes.Reader
	dec  *msgpack.Decoder
	err  error
}

// New returns a Reader for b.
func New(b []byte) *Reader {
	r := bytes.NewReader(b)
	return &Reader{all: b, rest: r, dec: msgpack.NewDecoder(r)}
}

// Fail records a failure that the caller has found. Only the first failure is kept. It wraps ErrMalformed.
func (r *Reader) Fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
	}
}

func (r *Reader) check(err error) bool {
	if err != nil {
		r.Fail("%v", err)
	}
	return r.err == nil
}

// Err returns the first failure.
func (r *Reader) Err() error { return r.err }

// End returns the first failure. Bytes that were not read are one.
func (r *Reader) End() error {
	if r.rest.Len() > 0 {
		r.Fail("%d trailing bytes", r.rest.Len())
	}
	return r.err
}

// Len returns the number of bytes that were not read yet.
func (r *Reader) Len() int { return r.rest.Len() }

// Array reads the length of an array of at most limit elements.
func (r *Reader) Array(limit int) int {
	n, ok := r.ArrayOrNil(limit)
	if !ok {
		r.Fail("nil, want an array")
	}
	return n
}

// ArrayOrNil is Array for a value that may be nil: ok is false then, and after a failure.
func (r *Reader) ArrayOrNil(limit int) (n int, ok bool) {
	if r.err != nil {
		return 0, false
	}
	n, err := r.dec.DecodeArrayLen()
	if !r.check(err) || n == -1 {
		return 0, false
	}
	if n < 0 || n > limit || n > r.rest.Len() { // an element has at least one byte
		r.Fail("array of %d elements, at most %d", n, min(limit, r.rest.Len()))
		return 0, false
	}
	return n, true
}

// Fields reads the length of an array, which must be n.
func (r *Reader) Fields(n int) {
	if got := r.Array(n); r.err == nil && got != n {
		r.Fail("array of %d elements, want %d", got, n)
	}
}

// Uint reads a number.
func (r *Reader) Uint() uint64 {
	if r.err != nil {
		return 0
	}
	v, err := r.dec.DecodeUint64()
	if !r.check(err) {
		return 0
	}
	return v
}

// Bool reads a boolean.
func (r *Reader) Bool() bool {
	if r.err != nil {
		return false
	}
	v, err := r.dec.DecodeBool()
	return r.check(err) && v
}

// Bytes reads a byte string or a text of at most limit bytes. It returns nil for an empty one.
func (r *Reader) Bytes(limit int) []byte {
	view := r.View(limit)
	if view == nil {
		return nil
	}
	return append(make([]byte, 0, len(view)), view...)
}

// View is Bytes without a copy: the result is a part of the input.
func (r *Reader) View(limit int) []byte {
	if r.err != nil {
		return nil
	}
	n, err := r.dec.DecodeBytesLen()
	if !r.check(err) || n == -1 || n == 0 {
		return nil
	}
	if n < 0 || n > limit || n > r.rest.Len() {
		r.Fail("%d bytes, at most %d", n, min(limit, r.rest.Len()))
		return nil
	}
	end, err := r.rest.Seek(int64(n), io.SeekCurrent) // the decoder does not buffer a bytes.Reader
	if !r.check(err) {
		return nil
	}
	return r.all[end-int64(n) : end : end]
}

// Fixed reads a byte string that has exactly the length of dst.
func (r *Reader) Fixed(dst []byte) {
	if b := r.View(len(dst)); r.err == nil && copy(dst, b) != len(dst) {
		r.Fail("%d bytes, want %d", len(b), len(dst))
	}
}
