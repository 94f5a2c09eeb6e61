package logqueue

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/rs/zerolog"
)

// While the reader is blocked, writes do not block, and dropped lines are counted. Once the reader resumes, it receives
// the oldest lines in order, and the count.
func TestSlowReaderDropsLines(t *testing.T) {
	r, w := io.Pipe()
	q := New(w)
	q.ReportTo(zerolog.New(q))
	// Make the reader stall in the middle of a write, while no other write is queued.
	if _, err := io.WriteString(q, "> "); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	const lines = 2 * maxBytes / 1000
	for i := range lines {
		if _, err := fmt.Fprintf(q, "%999d\n", i); err != nil {
			t.Fatal(err)
		}
	}
	dropped := int(q.Dropped())
	in := bufio.NewScanner(r)
	previous := -1
	for range lines - dropped {
		var got int
		in.Scan()
		if _, err := fmt.Sscan(in.Text(), &got); err != nil || got <= previous {
			t.Fatalf("line %d after line %d: %v", got, previous, err)
		}
		previous = got
	}
	if dropped == 0 || !in.Scan() || !strings.Contains(in.Text(), fmt.Sprintf(`"lines":%d,`, dropped)) {
		t.Errorf("%d lines were lost, and the last line is %q", dropped, in.Text())
	}
	q.Close()
}

func TestReaderExited(t *testing.T) {
	r, w := io.Pipe()
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	q := New(w)
	q.ReportTo(zerolog.New(q))
	if _, err := io.WriteString(q, "one\ntwo\n"); err != nil {
		t.Fatal(err)
	}
	q.Close()
	<-q.done
	if q.Dropped() != 2 {
		t.Errorf("%d lines were lost, want 2", q.Dropped())
	}
}
