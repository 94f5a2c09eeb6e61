package submit

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

func TestWindow(t *testing.T) {
	inc := core.Inc{1}
	first, second := NewSequencer(inc, 1), NewSequencer(inc, 2)
	a := first.Next(3)
	b := first.Next(3)
	first.Done(a.Number) // abandoned
	c := first.Next(3)
	late := first.Next(3)
	restarted := second.Next(3)
	other := NewSequencer(core.Inc{2}, 1)
	replaced := other.Next(3)
	var w DedupWindow
	for i, step := range []struct {
		what string
		m    peerapi.ForwardStamp
		want bool
	}{
		{"a message that overtook two others", c, true},
		{"the same message again", c, false},
		{"a message that was given up", a, false},
		{"a message that the origin waits for", b, true},
		{"the same message again", b, false},
		{"the first message after a restart", restarted, true},
		{"a message of the run before", late, false},
		{"the first message of a new data directory", replaced, true},
	} {
		if got := w.Admit(step.m); got != step.want {
			t.Errorf("step %d, %s: admitted is %v", i, step.what, got)
		}
	}
}

// TestNumbersOfIncarnationsDiffer verifies that a node that has lost its data directory does not reuse its earlier
// message numbers. Otherwise, a late rejection of an old message could be mistaken for a rejection of a new one.
func TestNumbersOfIncarnationsDiffer(t *testing.T) {
	before, after := NewSequencer(core.Inc{1, 2, 3}, 1), NewSequencer(core.Inc{1, 2, 4}, 1)
	seen := map[uint64]bool{}
	for range 100 {
		seen[before.Next(1).Number] = true
	}
	for range 100 {
		if m := after.Next(1); seen[m.Number] {
			t.Fatalf("both have a message %d", m.Number)
		}
	}
	last := NewSequencer(core.Inc{255, 255, 255, 255}, 1)
	if next := NewSequencer(core.Inc{}, 2); last.Next(1).Number >= next.Next(1).Number {
		t.Error("a restart does not continue above the run before")
	}
}

// TestWindowAgainstModel checks DedupWindow against its specification while messages are lost, duplicated and
// reordered. A message is admitted at most once, and never after a message that the origin sent when it had already
// abandoned the first.
func TestWindowAgainstModel(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var sent []peerapi.ForwardStamp
		var taken []peerapi.ForwardStamp
		var w DedupWindow
		s := NewSequencer(core.Inc{1}, 1)
		for boot := uint64(1); len(sent) < 60; {
			switch k := rng.IntN(10); {
			case k < 4:
				sent = append(sent, s.Next(1))
			case k < 6 && len(s.open) > 0:
				s.Done(s.open[rng.IntN(len(s.open))])
			case k == 6 && rng.IntN(8) == 0:
				boot++
				s = NewSequencer(core.Inc{1}, boot)
			case len(sent) > 0:
				m := sent[rng.IntN(len(sent))]
				got := w.Admit(m)
				for _, other := range taken {
					again := other.Number == m.Number
					givenUp := other.Number > m.Number && !slices.Contains(other.Open, m.Number)
					if got && (again || givenUp) {
						t.Fatalf("seed %d: message %+v is taken after %+v", seed, m, other)
					}
				}
				if !got && !slices.ContainsFunc(taken, func(o peerapi.ForwardStamp) bool { return o.Number >= m.Number }) {
					t.Fatalf("seed %d: the newest message %+v is not taken", seed, m)
				}
				if got {
					taken = append(taken, m)
				}
			}
		}
	}
}
