package load

import (
	"slices"
	"time"
)

// Second summarizes one second of the load.
type Second struct {
	At    float64 `json:"at_s"`
	Acks  int     `json:"acks"`
	Reads int     `json:"reads"`
	// P50 and P99 are latency percentiles, in milliseconds, of the payments acknowledged during this second.
	P50 float64 `json:"p50_ms"`
	P99 float64 `json:"p99_ms"`
}

// Seconds returns a summary for each second from the start of the load to end.
func Seconds(ops []Op, end time.Duration) []Second {
	n := int(end/time.Second) + 1
	out := make([]Second, n)
	took := make([][]time.Duration, n)
	for i := range out {
		out[i].At = float64(i)
	}
	for _, op := range ops {
		i := int(op.Return / time.Second)
		if op.Outcome != Done || i >= n {
			continue
		}
		if op.Kind == Read {
			out[i].Reads++
			continue
		}
		out[i].Acks++
		took[i] = append(took[i], op.Return-op.Sent())
	}
	for i, t := range took {
		slices.Sort(t)
		out[i].P50 = ms(Percentile(t, 50))
		out[i].P99 = ms(Percentile(t, 99))
	}
	return out
}

// Latencies returns the latencies of all acknowledged payments in ascending order.
func Latencies(ops []Op) []time.Duration {
	var took []time.Duration
	for _, op := range ops {
		if op.Kind == Transfer && op.Outcome == Done {
			took = append(took, op.Return-op.Sent())
		}
	}
	slices.Sort(took)
	return took
}

// Gap is an interval during which no payment was acknowledged.
type Gap struct {
	From, To time.Duration
}

// Gaps returns, in chronological order, all gaps up to end whose length is at least least.
func Gaps(ops []Op, end, least time.Duration) []Gap {
	var at []time.Duration
	for _, op := range ops {
		if op.Kind == Transfer && op.Outcome == Done {
			at = append(at, op.Return)
		}
	}
	slices.Sort(at)
	at = append(at, end)
	var gaps []Gap
	last := time.Duration(0)
	for _, t := range at {
		if t-last >= least {
			gaps = append(gaps, Gap{last, t})
		}
		last = max(last, t)
	}
	return gaps
}

// FirstAck returns the time of the earliest acknowledgement of a payment sent after the given time. It returns the
// zero time if there is none yet.
func (l *Load) FirstAck(after time.Time) (first time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	since := after.Sub(l.StartedAt)
	for i := len(l.ops) - 1; i >= 0 && l.ops[i].Return > since; i-- {
		if op := &l.ops[i]; op.Kind == Transfer && op.Outcome == Done && op.Call > since {
			first = l.StartedAt.Add(op.Return)
		}
	}
	return first
}

// LongestWait returns the latency of the slowest payment acknowledged after the given time. complete is false until
// every account has had a payment both sent and acknowledged after that time, because until then an account may still
// be waiting for an even slower payment.
func (l *Load) LongestWait(after time.Time) (longest time.Duration, complete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	since := after.Sub(l.StartedAt)
	served := map[int]bool{}
	for i := len(l.ops) - 1; i >= 0 && l.ops[i].Return > since; i-- {
		op := &l.ops[i]
		if op.Kind != Transfer || op.Outcome != Done {
			continue
		}
		longest = max(longest, op.Return-op.Sent())
		if op.Call > since {
			served[op.Account] = true
		}
	}
	return longest, len(served) >= l.cfg.Groups*l.cfg.Members
}

// LongestPause returns the longest interval between two consecutive acknowledgements that overlaps the period between
// from and to.
func (l *Load) LongestPause(from, to time.Time) (longest time.Duration) {
	l.mu.Lock()
	at := slices.Clone(l.ackAt)
	l.mu.Unlock()
	slices.Sort(at) // ackAt may be out of order, because clients read the clock before they take the lock.
	for i := len(at) - 1; i > 0 && at[i] > from.Sub(l.StartedAt); i-- {
		if at[i-1] < to.Sub(l.StartedAt) {
			longest = max(longest, at[i]-at[i-1])
		}
	}
	return longest
}

// Percentile returns the p-th percentile of the sorted values, using the nearest-rank method. It returns 0 if there
// are no values.
func Percentile(sorted []time.Duration, p int) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[max(0, (len(sorted)*p+99)/100-1)]
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
