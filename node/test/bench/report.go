package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	localload "github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// values applies f to the result of each round.
func values(results []*load.Result, f func(*load.Result) float64) []float64 {
	var out []float64
	for _, r := range results {
		out = append(out, f(r))
	}
	return out
}

func p50(r *load.Result) float64         { return r.P50 }
func p99(r *load.Result) float64         { return r.P99 }
func perSecond(r *load.Result) float64   { return r.PerSecond }
func usPerTx(r *load.Result) float64     { return r.ServerCores / r.PerSecond * 1e6 }
func sleepsPerTx(r *load.Result) float64 { return r.SleepsPerTx }
func atLeader(r *load.Result) float64    { return r.NodeP50[0] }
func atFollowers(r *load.Result) float64 { return (r.NodeP50[1] + r.NodeP50[2]) / 2 }
func leaderUs(r *load.Result) float64    { return r.PIDCores[0] / r.PerSecond * 1e6 }

// busiestUs returns the busiest node's CPU time per transfer, which limits a cluster on separate machines.
func busiestUs(r *load.Result) float64 { return slices.Max(r.PIDCores) / r.PerSecond * 1e6 }

func followerUs(r *load.Result) float64 {
	return (usPerTx(r) - leaderUs(r)) / float64(len(r.PIDCores)-1)
}

func (r *report) print(out io.Writer, shapes []load.Shape) {
	fmt.Fprintf(out,
		"\n%d cores, %d rounds of %v; Ed25519 CPU time: verify %.1f us, sign %.1f us; append + fsync: %.2f ms\n",
		r.Cores, r.Rounds, r.Measure, r.VerifyUs, r.SignUs, r.FsyncMs)
	for _, s := range r.Systems {
		fmt.Fprintf(out, "the idle nodes of %s use %.3f cores\n", s, r.IdleCores[s])
	}
	fmt.Fprintf(out, "medians over the rounds; noise is (max - min) / median; tx is a transfer or purchase\n\n")
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w,
		"clients\tsystem\ttx/s\tnoise\tp50 ms\tp99 ms\tCPU us/tx\tbusiest\tleader\tfollower\tsleeps/tx\t"+
			"fsyncs/tx\tnode cores\tload cores\tother cores\ttx/block\tretries\telections\t")
	for _, n := range shapes {
		for _, s := range r.Systems {
			x := r.runs(s, n)
			m := func(f func(*load.Result) float64) float64 { return median(values(x, f)) }
			fmt.Fprintf(w,
				"%v\t%s\t%.0f\t%.0f%%\t%.2f\t%.2f\t%.0f\t%.1f\t%.0f\t%.0f\t%.1f\t%s\t"+
					"%.2f\t%.2f\t%.2f\t%.1f\t%.0f\t%.0f\t\n",
				n, s, m(perSecond), 100*noise(values(x, perSecond)),
				m(p50), m(p99), m(usPerTx), m(busiestUs), m(leaderUs),
				m(followerUs), m(sleepsPerTx), r.fsyncs(s, n),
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
	r.printCheckpoints(out, shapes)
	r.printPeerCheckpoints(out, shapes)
	r.printDelays(out, shapes)
	for _, n := range shapes {
		if n.Clients == 1 {
			r.printOneClient(out, n)
		}
	}
	if base := r.Systems[1:]; len(base) > 0 {
		fmt.Fprintf(out, "\n%s relative to each other system, as the median ratio [and the ratio in each round]:\n",
			r.Systems[0])
	}
	for _, s := range r.Systems[1:] {
		for _, n := range shapes {
			r.printRatios(out, s, n)
			if s == peerRaft && n.List > 1 {
				r.printListGain(out, n, shapes)
			}
		}
	}
	if slices.Contains(r.Systems, peerComet) {
		fmt.Fprintln(out, "cometbft's four validators take turns proposing; its \"leader\" column shows the first")
	}
	printProfiles(out, r.Systems[0], r.Profiles)
	for _, problem := range r.Problems {
		fmt.Fprintln(out, "ERROR:", problem)
	}
}

// printCheckpoints prints the length of the measurements that waited for checkpoints, summed over the rounds.
func (r *report) printCheckpoints(out io.Writer, shapes []load.Shape) {
	for _, s := range r.Systems {
		for _, n := range shapes {
			var total load.Result
			for _, x := range r.runs(s, n) {
				total.Checkpoints += x.Checkpoints
				total.Done += x.Done
				total.Seconds += x.Seconds
			}
			if total.Checkpoints > 0 {
				fmt.Fprintf(out, "%s, %v clients: measured %d checkpoint intervals, with %d tx in %.0f s\n",
					s, n, total.Checkpoints, total.Done, total.Seconds)
			}
		}
	}
}

// printPeerCheckpoints prints how many of each peer's rounds contained a checkpoint or snapshot.
func (r *report) printPeerCheckpoints(out io.Writer, shapes []load.Shape) {
	for _, s := range r.Systems {
		if !logsCheckpoints(s) {
			continue
		}
		var counts []string
		for _, n := range shapes {
			rounds := 0
			for _, x := range r.runs(s, n) {
				if x.PeerCheckpoint {
					rounds++
				}
			}
			counts = append(counts, fmt.Sprintf("%d of %d with %v clients", rounds, r.Rounds, n))
		}
		fmt.Fprintf(out, "%s, rounds that contained a checkpoint or snapshot: %s\n", s, strings.Join(counts, ", "))
	}
}

// printDelays prints the delays that were achieved.
func (r *report) printDelays(out io.Writer, shapes []load.Shape) {
	if !r.Delays.enabled() {
		return
	}
	fmt.Fprintf(out, "\nrequested delays: %v per fsync, %v per round trip; \"other cores\" includes their CPU time\n",
		r.Delays.Fsync, r.Delays.RoundTrip)
	fmt.Fprintln(out, "achieved, in ms: the total while idle, and the range of the mean added delay under load")
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "system\tappend + fsync\tadded\tround trip\tadded\t")
	for _, s := range r.Systems {
		var fsync, trip []float64
		for _, n := range shapes {
			for _, x := range r.runs(s, n) {
				fsync = append(fsync, ms(x.FsyncDelay))
				trip = append(trip, ms(x.RoundTripDelay))
			}
		}
		fmt.Fprintf(w, "%s\t%.2f\t%.2f-%.2f\t%.2f\t%.2f-%.2f\t\n", s,
			r.Latencies[s].FsyncMs, slices.Min(fsync), slices.Max(fsync),
			r.Latencies[s].RoundTripMs, slices.Min(trip), slices.Max(trip))
	}
	_ = w.Flush() // stdout
}

// fsyncs formats the number of fsyncs per transfer, or returns "-" if they were not counted.
func (r *report) fsyncs(system string, n load.Shape) string {
	if count, ok := r.FsyncsPerTx[system][n.String()]; ok {
		return fmt.Sprintf("%.3f", count)
	}
	return "-"
}

func (r *report) printOneClient(out io.Writer, n load.Shape) {
	for _, s := range r.Systems {
		if s == peerComet { // has no leader
			continue
		}
		x := r.runs(s, n)
		fmt.Fprintf(out, "\none client of %s, p50: %.2f ms at the leader, %.2f ms at a follower", s,
			median(values(x, atLeader)), median(values(x, atFollowers)))
	}
	fmt.Fprintln(out)
}

// ratios returns the median of f(own)/f(other) over all rounds, and the ratio in each round.
func ratios(own, other []*load.Result, f func(*load.Result) float64) (float64, []float64) {
	var all []float64
	for i, x := range own {
		all = append(all, f(x)/f(other[i]))
	}
	return median(all), all
}

// printListGain compares baton's throughput with batches against the hashicorp/raft ledger's best throughput with
// single requests.
func (r *report) printListGain(out io.Writer, lists load.Shape, shapes []load.Shape) {
	singles := slices.DeleteFunc(slices.Clone(shapes), func(s load.Shape) bool { return s.PerRequest() > 1 })
	if len(singles) == 0 {
		return
	}
	speed := func(s load.Shape) float64 { return median(values(r.runs(peerRaft, s), perSecond)) }
	best := slices.MaxFunc(singles, func(a, b load.Shape) int {
		return cmp.Compare(speed(a), speed(b))
	})
	tps, each := ratios(r.runs("baton", lists), r.runs(peerRaft, best), perSecond)
	cpu, _ := ratios(r.runs("baton", lists), r.runs(peerRaft, best), usPerTx)
	fmt.Fprintf(out, "  %7v clients / %s with single requests of %v clients: tx/s x%.2f %s, CPU per tx x%.2f\n",
		lists, peerRaft, best, tps, formatList(each), cpu)
}

func (r *report) printRatios(out io.Writer, other string, n load.Shape) {
	ratio := func(f func(*load.Result) float64) (float64, []float64) {
		return ratios(r.runs(r.Systems[0], n), r.runs(other, n), f)
	}
	tps, each := ratio(perSecond)
	lat, eachLat := ratio(p50)
	cpu, _ := ratio(usPerTx)
	sleeps, _ := ratio(sleepsPerTx)
	tail, _ := ratio(p99)
	leader, _ := ratio(leaderUs)
	fmt.Fprintf(out, "  %7v clients / %s: p50 x%.2f %s, p99 x%.2f, tx/s x%.2f %s, "+
		"CPU per tx x%.2f (leader x%.2f), thread sleeps per tx x%.2f\n",
		n, other, lat, formatList(eachLat), tail, tps, formatList(each), cpu, leader, sleeps)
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
	return ms(localload.Percentile(slices.Sorted(slices.Values(all)), p))
}
