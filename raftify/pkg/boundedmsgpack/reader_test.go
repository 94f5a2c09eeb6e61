package boundedmsgpack

import (
	"bytes"
	"errors"
	"runtime"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

func encoded(tb testing.TB, values ...any) []byte {
	tb.Helper()
	var buf bytes.Buffer
	e := msgpack.NewEncoder(&buf)
	if err := e.EncodeArrayLen(len(values)); err != nil {
		tb.Fatal(err)
	}
	if err := e.EncodeMulti(values...); err != nil {
		tb.Fatal(err)
	}
	return buf.Bytes()
}

func TestReaderReadsAllKinds(t *testing.T) {
	r := New(encoded(t, uint64(7), true, []byte("abc"), nil, "", []byte("xy")))
	r.Fields(6)
	number, flag, text := r.Uint(), r.Bool(), r.Bytes(3)
	_, isArray := r.ArrayOrNil(5)
	empty := r.Bytes(0)
	var fixed [2]byte
	r.Fixed(fixed[:])
	if err := r.End(); err != nil {
		t.Fatal(err)
	}
	if number != 7 || !flag || string(text) != "abc" || isArray || empty != nil || string(fixed[:]) != "xy" {
		t.Errorf("read %d, %v, %q, %v, %v, %q", number, flag, text, isArray, empty, fixed)
	}
}

func TestReaderRefuses(t *testing.T) {
	for name, c := range map[string]struct {
		in   []byte
		read func(*Reader)
	}{
		"nothing":                     {nil, func(r *Reader) { r.Uint() }},
		"trailing byte":               {[]byte{1, 2}, func(r *Reader) { r.Uint() }},
		"bytes over the limit":        {encoded(t, []byte("abcd")), func(r *Reader) { r.Fields(1); r.Bytes(3) }},
		"bytes that are not there":    {[]byte{0xc6, 0xff, 0xff, 0xff, 0xff}, func(r *Reader) { r.Bytes(1 << 40) }},
		"elements over the limit":     {encoded(t, 1, 2, 3), func(r *Reader) { r.Array(2) }},
		"elements that are not there": {[]byte{0xdd, 0xff, 0xff, 0xff, 0xff}, func(r *Reader) { r.Array(1 << 40) }},
		"too few elements":            {encoded(t, 1), func(r *Reader) { r.Fields(2) }},
		"nil array":                   {[]byte{0xc0}, func(r *Reader) { r.Array(1) }},
		"short fixed bytes": {encoded(t, []byte("a")), func(r *Reader) {
			r.Fields(1)
			r.Fixed(make([]byte, 2))
		}},
		"failure of the caller": {nil, func(r *Reader) { r.Fail("no") }},
	} {
		r := New(c.in)
		c.read(r)
		if err := r.End(); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzReader decodes arbitrary bytes as every kind of value. The reader must never allocate much more memory than the
// size of its input.
func FuzzReader(f *testing.F) {
	f.Add(encoded(f, uint64(7), true, []byte("abc")), []byte("audbf"))
	f.Add([]byte{0xc6, 0xff, 0xff, 0xff, 0xff}, []byte("b"))
	f.Add([]byte{0xdd, 0xff, 0xff, 0xff, 0xff}, []byte("a"))
	f.Fuzz(func(t *testing.T, in, kinds []byte) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r := New(in)
		for _, kind := range kinds[:min(len(kinds), 100)] {
			switch kind {
			case 'a':
				r.Array(1 << 40)
			case 'u':
				r.Uint()
			case 'd':
				r.Bool()
			case 'b':
				r.Bytes(1 << 40)
			default:
				r.Fixed(make([]byte, 16))
			}
		}
		_ = r.End()
		runtime.ReadMemStats(&after)
		if grown := after.TotalAlloc - before.TotalAlloc; grown > 1<<20+4*uint64(len(in)) {
			t.Fatalf("%d bytes made the reader allocate %d", len(in), grown)
		}
	})
}
