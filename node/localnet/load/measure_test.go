package load

import (
	"slices"
	"testing"
	"time"
)

func TestPauses(t *testing.T) {
	l := &Load{StartedAt: time.Now()}
	at := l.StartedAt.Add
	for _, end := range []time.Duration{5, 10, 30, 100, 110} {
		l.record(Op{Kind: Transfer, Outcome: Done, Call: end - 4, Return: end})
	}
	for _, tt := range []struct{ from, to, want time.Duration }{
		{0, 200, 70}, {0, 25, 20}, {40, 60, 70}, {105, 200, 10}, {120, 200, 0},
	} {
		if got := l.LongestPause(at(tt.from), at(tt.to)); got != tt.want {
			t.Errorf("%+v: the longest pause is %v", tt, got)
		}
	}
	for after, want := range map[time.Duration]time.Time{20: at(30), 28: at(100), 108: {}} {
		if got := l.FirstAck(at(after)); !got.Equal(want) {
			t.Errorf("the first acknowledgement after %v is at %v, want %v", after, got, want)
		}
	}
}

// After a fault at time 10, one account is served again immediately, while the other has to wait.
func TestLongestWait(t *testing.T) {
	l := &Load{cfg: Config{Groups: 1, Members: 2}, StartedAt: time.Now()}
	for _, step := range []struct {
		account        int
		call, ret, max time.Duration
		complete       bool
	}{
		{0, 0, 9, 0, false}, {0, 11, 13, 2, false}, {1, 8, 50, 42, false}, {1, 50, 51, 42, true},
	} {
		l.record(Op{Kind: Transfer, Outcome: Done, Account: step.account, Call: step.call, Return: step.ret})
		if longest, complete := l.LongestWait(l.StartedAt.Add(10)); longest != step.max || complete != step.complete {
			t.Errorf("%+v: got %v, %v", step, longest, complete)
		}
	}
}

// If a payment was first submitted out of nonce order, its latency counts from when the client resent it.
func TestLatencyOfResentPayment(t *testing.T) {
	ops := []Op{
		{Kind: Transfer, Outcome: Done, Call: 1, Resent: 40, Return: 42},
		{Kind: Transfer, Outcome: Done, Call: 1, Return: 42},
	}
	if got := Latencies(ops); !slices.Equal(got, []time.Duration{2, 41}) {
		t.Errorf("the latencies are %v", got)
	}
}

func TestPercentile(t *testing.T) {
	sorted := make([]time.Duration, 200)
	for i := range sorted {
		sorted[i] = time.Duration(i + 1)
	}
	for _, tt := range []struct{ count, p, want int }{
		{200, 50, 100}, {200, 99, 198}, {200, 100, 200}, {1, 50, 1}, {0, 99, 0},
	} {
		if got := Percentile(sorted[:tt.count], tt.p); int(got) != tt.want {
			t.Errorf("%+v: got %d", tt, got)
		}
	}
}
