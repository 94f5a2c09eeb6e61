package load

import (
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
