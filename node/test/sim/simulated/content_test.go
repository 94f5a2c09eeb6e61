package simulated

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// TestContent checks that contents that share pages behave like independent byte slices.
func TestContent(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	type both struct {
		c     fileContent
		plain []byte
	}
	files := make([]both, 3)
	write := func(plain, p []byte, at int) []byte {
		plain = append(plain, make([]byte, max(at+len(p)-len(plain), 0))...)
		copy(plain[at:], p)
		return plain
	}
	for step := range 3000 {
		f, other := &files[rng.IntN(3)], &files[rng.IntN(3)]
		at, size := rng.IntN(5*pageBytes), rng.IntN(3*pageBytes)
		switch rng.IntN(4) {
		case 0:
			*f = both{other.c.clone(), bytes.Clone(other.plain)}
		case 1:
			if end := min(at+size, len(other.plain)); at < end && f != other {
				f.c.copyRange(&other.c, at, end)
				f.plain = write(f.plain, other.plain[at:end], at)
			}
		default:
			p := bytes.Repeat([]byte{byte(rng.IntN(3))}, size)
			f.c.write(p, at)
			f.plain = write(f.plain, p, at)
		}
		for i := range files {
			got := make([]byte, len(files[i].plain)+10)
			if n := files[i].c.read(got, 0); !bytes.Equal(got[:n], files[i].plain) {
				t.Fatalf("step %d: file %d has other bytes", step, i)
			}
		}
		got := make([]byte, size)
		if n, want := f.c.read(got, at),
			f.plain[min(at, len(f.plain)):min(at+size, len(f.plain))]; !bytes.Equal(got[:n], want) {
			t.Fatalf("step %d: %d bytes at %d, want %d", step, n, at, len(want))
		}
	}
}
