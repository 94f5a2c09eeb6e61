package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/nemesis"
)

// SlowPayment is a payment for which its client waited longer than [load.LongWait].
type SlowPayment struct {
	Sent     float64   `json:"sent_s"`
	Returned float64   `json:"returned_s"`
	Attempts []Attempt `json:"attempts"`
}

// Attempt is a [load.Attempt] with the node's name, and with times in seconds.
type Attempt struct {
	Node    string  `json:"node"`
	Start   float64 `json:"start_s"`
	End     float64 `json:"end_s,omitempty"`
	Outcome string  `json:"outcome"`
}

// AddSlowPayments sets SlowPayments. names maps a node's host and port to its name.
func (r *Run) AddSlowPayments(ops []load.Op, names map[string]string) {
	for _, op := range ops {
		if op.Attempts == nil {
			continue
		}
		p := SlowPayment{Sent: op.Sent().Seconds(), Returned: op.Return.Seconds()}
		for _, a := range op.Attempts {
			p.Attempts = append(p.Attempts, Attempt{
				Node: cmp.Or(names[a.Node], a.Node), Start: a.Start.Seconds(), End: a.End.Seconds(), Outcome: a.Outcome,
			})
		}
		r.SlowPayments = append(r.SlowPayments, p)
	}
}

// during reports whether the payment was in flight between the start of a fault and recovery.
func (p SlowPayment) during(f nemesis.Injected) bool {
	return p.Sent <= f.Recovered && p.Returned > f.Start
}

// isUnexplained reports whether no fault was active while the payment was in flight.
func (r *Run) isUnexplained(p SlowPayment) bool { return !slices.ContainsFunc(r.Faults, p.during) }

// slowPayments returns the slow payments for which keep returns true.
func (r *Run) slowPayments(keep func(SlowPayment) bool) []SlowPayment {
	return slices.DeleteFunc(slices.Clone(r.SlowPayments), func(p SlowPayment) bool { return !keep(p) })
}

// writeSlowest writes the attempts of the slowest of the given payments, with times relative to its start.
func writeSlowest(b *strings.Builder, payments []SlowPayment) {
	if len(payments) == 0 {
		return
	}
	p := slices.MaxFunc(payments, func(a, b SlowPayment) int {
		return cmp.Compare(a.Returned-a.Sent, b.Returned-b.Sent)
	})
	fmt.Fprintf(b, "          the slowest of %d such payments was sent at %.1fs and took %.2fs:\n", len(payments),
		p.Sent, p.Returned-p.Sent)
	for _, a := range p.Attempts {
		fmt.Fprintf(b, "          %+6.2fs  %-8s  %s", a.Start-p.Sent, a.Node, a.Outcome)
		if a.End > 0 {
			fmt.Fprintf(b, " at %+.2fs", a.End-p.Sent)
		}
		fmt.Fprintln(b)
	}
}
