package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	simload "github.com/baton-ha/baton/node/simtest/load"
	"github.com/baton-ha/baton/scripts/bench/internal/load"
)

// Targets that the report compares the results with.
const (
	aimLatency    = 1.0 // largest ratio to the peer's p50 with one client
	aimSleeps     = 25  // largest number of thread sleeps for each transaction with one client
	aimThroughput = 0.6 // smallest share of the upper bound
)

// aimAhead is the smallest ratio to the peer's throughput, by number of clients.
var aimAhead = map[int]float64{64: 1.4, 512: 1.5}

// values returns one figure of each round.
func values(results []*load.Result, f func(*load.Result) float64) []float64 {
	var out []float64
	for _, r := range results {
		out = append(out, f(r))
	}
	return out
}

func p50(r *load.Result) float64         { return r.P50 }
func perSecond(r *load.Result) float64   { return r.PerSecond }
func usPerTx(r *load.Result) float64     { return r.ServerCores / r.PerSecond * 1e6 }
func sleepsPerTx(r *load.Result) float64 { return r.SleepsPerTx }
func atLeader(r *load.Result) float64    { return r.NodeP50[0] }
func atFollowers(r *load.Result) float64 { return (r.NodeP50[1] + r.NodeP50[2]) / 2 }

// bound returns the highest possible throughput of three nodes that verify and sign each transaction on the given
// number of cores.
func (r *report) bound(cores float64) float64 {
	return cores / (3 * (r.VerifyUs + r.SignUs) * 1e-6)
}

// availableCores returns the number of cores without those that the load generator used.
func (r *report) availableCores(x *load.Result) float64 { return float64(r.Cores) - x.LoadCores }

func (r *report) print(out io.Writer, clients []int) {
	fmt.Fprintf(out,
		"\n%d cores, %d rounds of %v; Ed25519 verify %.1f us, sign %.1f us of CPU; append + fsync of a file %.2f ms\n",
		r.Cores, r.Rounds, r.Measure, r.VerifyUs, r.SignUs, r.FsyncMs)
	for _, s := range r.Systems {
		fmt.Fprintf(out, "the three idle nodes of %s use %.3f cores\n", s, r.IdleCores[s])
	}
	fmt.Fprintf(out, "medians over the rounds; noise is (largest - smallest) / median\n\n")
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w,
		"clients\tsystem\ttx/s\tnoise\tp50 ms\tp99 ms\tCPU us/tx\tsleeps/tx\tnodes' "+
			"cores\tload's\tothers'\ttx/block\tretries\telections\t")
	for _, n := range clients {
		for _, s := range r.Systems {
			x := r.Runs[s][n]
			m := func(f func(*load.Result) float64) float64 { return median(values(x, f)) }
			fmt.Fprintf(w, "%d\t%s\t%.0f\t%.0f%%\t%.2f\t%.2f\t%.0f\t%.1f\t%.2f\t%.2f\t%.2f\t%.1f\t%.0f\t%.0f\t\n", n, s,
				m(perSecond), 100*noise(values(x, perSecond)),
				m(p50), m(func(r *load.Result) float64 { return r.P99 }), m(usPerTx), m(sleepsPerTx),
				m(func(r *load.Result) float64 { return r.ServerCores }), m(func(r *load.Result) float64 {
					return r.LoadCores
				}),
				m(func(r *load.Result) float64 { return r.OtherCores }), m(func(r *load.Result) float64 {
					return r.PerBlock
				}), sum(values(x, func(r *load.Result) float64 { return float64(r.Retries) })),
				sum(values(x, func(r *load.Result) float64 { return float64(r.Elections) })))
		}
	}
	_ = w.Flush() // stdout
	for _, n := range clients {
		r.printBounds(out, n)
	}
	if base := r.Systems[1:]; len(base) > 0 {
		fmt.Fprintln(out, "\nbaton compared with the others, medians of the ratios of all rounds:")
	}
	for _, s := range r.Systems[1:] {
		for _, n := range clients {
			r.printRatios(out, s, n)
		}
	}
	for _, problem := range r.Problems {
		fmt.Fprintln(out, "ERROR:", problem)
	}
}

func (r *report) printBounds(out io.Writer, n int) {
	if n == 1 {
		for _, s := range r.Systems {
			x := r.Runs[s][n]
			fmt.Fprintf(out, "\none client of %s, p50: %.2f ms at the leader, %.2f ms at a follower", s,
				median(values(x, atLeader)), median(values(x, atFollowers)))
		}
		fmt.Fprintln(out)
		return
	}
	var parts []string
	for _, s := range r.Systems {
		x := r.Runs[s][n]
		share := median(values(x, func(x *load.Result) float64 { return x.PerSecond / r.bound(r.availableCores(x)) }))
		quiet := median(values(x, func(x *load.Result) float64 {
			return x.PerSecond / r.bound(r.availableCores(x)-x.OtherCores)
		}))
		parts = append(parts, fmt.Sprintf("%s %.0f%% (%.0f%% without the cores of other processes)", s, 100*share,
			100*quiet))
	}
	c := median(values(r.Runs["baton"][n], r.availableCores))
	fmt.Fprintf(out, "%d clients: bound %.2f cores / (3 x (verify + sign)) = %.0f tx/s; reached: %s; aim %.0f%%\n",
		n, c, r.bound(c), strings.Join(parts, ", "), 100*aimThroughput)
}

func (r *report) printRatios(out io.Writer, other string, n int) {
	ratio := func(f func(*load.Result) float64) (float64, []float64) {
		var all []float64
		for i, x := range r.Runs["baton"][n] {
			all = append(all, f(x)/f(r.Runs[other][n][i]))
		}
		return median(all), all
	}
	tps, each := ratio(perSecond)
	lat, eachLat := ratio(p50)
	cpu, _ := ratio(usPerTx)
	sleeps, _ := ratio(sleepsPerTx)
	fmt.Fprintf(out, "  %3d clients / %s: p50 x%.2f %s, tx/s x%.2f %s, CPU per tx x%.2f, thread sleeps per tx x%.2f", n,
		other, lat, formatList(eachLat), tps, formatList(each), cpu, sleeps)
	if aim, ok := aimAhead[n]; ok && other == peerRaft {
		fmt.Fprintf(out, "   (aim: tx/s at least x%.1f)", aim)
	}
	if n == 1 && other == peerRaft {
		fmt.Fprintf(out, "   (aim: p50 at most x%.1f, and %d thread sleeps per tx)", aimLatency, aimSleeps)
	}
	fmt.Fprintln(out)
}

func formatList(v []float64) string {
	var out []string
	for _, x := range slices.Sorted(slices.Values(v)) {
		out = append(out, fmt.Sprintf("%.2f", x))
	}
	return "[" + strings.Join(out, " ") + "]"
}

func noise(v []float64) float64 {
	if m := median(v); m > 0 {
		return (slices.Max(v) - slices.Min(v)) / m
	}
	return 0
}

func sum[T float64 | uint64](v []T) (total T) {
	for _, x := range v {
		total += x
	}
	return total
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// percentile returns the p-th percentile in milliseconds.
func percentile(all []time.Duration, p int) float64 {
	return ms(simload.Percentile(slices.Sorted(slices.Values(all)), p))
}
