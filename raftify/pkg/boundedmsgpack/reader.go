// Package boundedmsgpack decodes untrusted msgpack data from the network or from disk. Before it allocates memory, it
// checks every declared length against a caller-supplied limit and against the remaining input. The msgpack library on
// its own can be tricked into allocating 4 GiB by an 11-byte input.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package boundedmsgpack

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/vmihailenco/msgpack/v5"
)

// ErrMalformed is returned when the input does not have the structure that the [Reader]'s caller expects.
var ErrMalformed = errors.New("malformed data")

// Reader reads a sequence of msgpack values. Errors are sticky: after the first error, all methods return zero values,
// so the caller only needs to check [Reader.Err] or [Reader.End] once. Only the result of [Reader.View] aliases the
// input.
type Reader struct {
	all  []byte
	rest *bytes.Reader
	dec  *msgpack.Decoder
	err  error
}

// New returns a [Reader] for b.
func New(b []byte) *Reader {
	r := bytes.NewReader(b)
	return &Reader{all: b, rest: r, dec: msgpack.NewDecoder(r)}
}

// Fail records a validation error found by the caller, wrapping [ErrMalformed]. Only the first error is kept.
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

// Err returns the first error that occurred, or nil.
func (r *Reader) Err() error { return r.err }

// End returns the first error that occurred. Unread trailing bytes count as an error.
func (r *Reader) End() error {
	if r.rest.Len() > 0 {
		r.Fail("%d trailing bytes", r.rest.Len())
	}
	return r.err
}

// Len returns the number of unread bytes.
func (r *Reader) Len() int { return r.rest.Len() }

// Array reads an array header and returns the array's length, which must not exceed limit.
func (r *Reader) Array(limit int) int {
	n, ok := r.ArrayOrNil(limit)
	if !ok {
		r.Fail("got nil, want an array")
	}
	return n
}

// ArrayOrNil is like [Reader.Array], but also accepts nil. ok is false if the value is nil or an error has occurred.
func (r *Reader) ArrayOrNil(limit int) (n int, ok bool) {
	if r.err != nil {
		return 0, false
	}
	n, err := r.dec.DecodeArrayLen()
	if !r.check(err) || n == -1 {
		return 0, false
	}
	if n < 0 || n > limit || n > r.rest.Len() { // each element takes at least one byte
		r.Fail("array has %d elements, want at most %d", n, min(limit, r.rest.Len()))
		return 0, false
	}
	return n, true
}

// Fields reads an array header, and fails unless the array has exactly n elements.
func (r *Reader) Fields(n int) {
	if got := r.Array(n); r.err == nil && got != n {
		r.Fail("array has %d elements, want %d", got, n)
	}
}

// Uint reads an unsigned integer.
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

// Bytes reads a binary or string value of at most limit bytes, and returns a copy. It returns nil for an empty value.
func (r *Reader) Bytes(limit int) []byte {
	view := r.View(limit)
	if view == nil {
		return nil
	}
	return append(make([]byte, 0, len(view)), view...)
}

// View is like [Reader.Bytes], but returns a slice of the input instead of a copy.
func (r *Reader) View(limit int) []byte {
	if r.err != nil {
		return nil
	}
	n, err := r.dec.DecodeBytesLen()
	if !r.check(err) || n == -1 || n == 0 {
		return nil
	}
	if n < 0 || n > limit || n > r.rest.Len() {
		r.Fail("byte string has %d bytes, want at most %d", n, min(limit, r.rest.Len()))
		return nil
	}
	end, err := r.rest.Seek(int64(n), io.SeekCurrent) // the decoder does not buffer a bytes.Reader
	if !r.check(err) {
		return nil
	}
	return r.all[end-int64(n) : end : end]
}

// Fixed reads a byte string into dst, and fails unless it is exactly len(dst) bytes long.
func (r *Reader) Fixed(dst []byte) {
	if b := r.View(len(dst)); r.err == nil && copy(dst, b) != len(dst) {
		r.Fail("byte string has %d bytes, want %d", len(b), len(dst))
	}
}
