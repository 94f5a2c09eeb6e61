package report

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
)

// WriteText writes a summary of one cluster for the terminal.
func (r *Run) WriteText(w io.Writer) error {
	var b strings.Builder
	p := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	p("")
	p("%d nodes, %.0f s, seed %d: %d payments acknowledged (%.0f per second), %d reads, height %d", r.Nodes, r.Duration,
		r.Seed, r.Acknowledged, float64(r.Acknowledged)/r.Duration, r.Reads, r.Height)
	p(
		"latency p50 %.1f ms, p99 %.1f ms, worst %.0f ms; %d leader changes, %d restarts; %d packets, %d dropped, %d "+
			"rejected",
		r.P50, r.P99, r.Worst, r.LeaderChanges, r.Restarts, r.Network.Carried, r.Network.Dropped, r.Network.Rejected)
	for _, note := range r.Notes {
		p("%s", note)
	}
	p("")
	r.writeExpectations(&b)
	p("")
	r.writeWaits(&b)
	p("")
	for _, v := range r.Verdicts {
		mark := cmp.Or(map[checker.Result]string{checker.Pass: "ok  ", checker.Fail: "FAIL"}[v.Result], Word(v.Result))
		p("  %s  %s: %s", mark, v.Check, v.Detail)
		for _, x := range v.Violations {
			p("          %s", x)
		}
	}
	for _, x := range r.Problems {
		p("  FAIL  problem with the run: %s", x)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// writeExpectations writes a table of each kind's expectations and results. A kind has a weaker expectation while it
// overlaps with another fault.
func (r *Run) writeExpectations(b *strings.Builder) {
	fmt.Fprintf(b, "  %-24s %s\n", "fault", "expectations and results")
	for _, k := range r.Kinds {
		counts := map[string]int{}
		for _, f := range r.Faults {
			if f.Kind == k.Kind {
				counts[f.Expected+": "+Word(f.Result)]++
			}
		}
		var results []string
		for _, result := range slices.Sorted(maps.Keys(counts)) {
			results = append(results, fmt.Sprintf("%s (%d)", result, counts[result]))
		}
		fmt.Fprintf(b, "  %-24s %s\n", k.Kind, cmp.Or(strings.Join(results, ", "), "never injected"))
	}
}

// writeWaits writes a table of the longest client waits by kind of fault, and then lists each long wait with the faults
// that were active and the attempts of the slowest payment.
func (r *Run) writeWaits(b *strings.Builder) {
	fmt.Fprintf(b, "  the longest wait of any client\n  %-24s %5s %8s %8s  %s\n", "fault", "count", "median", "worst",
		"without a majority")
	for _, k := range r.Kinds {
		waits := ""
		if k.Count > k.LostMajority {
			waits = fmt.Sprintf("%7.2fs %7.2fs", k.WaitMedian, k.WaitWorst)
		}
		lost := ""
		if k.LostMajority > 0 {
			lost = fmt.Sprintf("%d of them, worst %.2fs", k.LostMajority, k.WaitWithoutMajority)
		}
		fmt.Fprintln(b, strings.TrimRight(fmt.Sprintf("  %-24s %5d %17s  %s", k.Kind, k.Count, waits, lost), " "))
	}
	longWait := load.LongWait.Seconds()
	heading := fmt.Sprintf("\n  waits above %g s with a majority\n", longWait)
	for i, f := range r.Faults {
		if f.Overlaps || !f.Majority || f.Wait <= longWait { // an overlapping fault is listed with the first
			continue
		}
		fmt.Fprintf(b, "%s  %5.2fs at %6.1fs  %s: %s", heading, f.Wait, f.Start, f.Kind, f.Detail)
		heading = ""
		if i+1 < len(r.Faults) && r.Faults[i+1].Overlaps {
			fmt.Fprintf(b, "; and %s: %s", r.Faults[i+1].Kind, r.Faults[i+1].Detail)
		}
		fmt.Fprintln(b)
		writeSlowest(b, r.slowPayments(func(p SlowPayment) bool { return p.during(f) }))
	}
	unexplained := r.slowPayments(r.isUnexplained)
	if len(unexplained) > 0 {
		fmt.Fprintf(b, "\n  waits above %g s without a fault\n", longWait)
		writeSlowest(b, unexplained)
	}
}

// WriteSummary writes a Markdown file with the command, the machine and the summary of each cluster. The plot of a
// soak run is written beside it. The binary's version identifies the commit that was tested.
func (r *Result) WriteSummary(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	var b bytes.Buffer
	word := Word(r.Result)
	if r.Result != checker.Pass {
		word += " (add a paragraph `Cause:` on top before you commit this file)"
	}
	minutes := 0.0
	for _, c := range r.Clusters {
		minutes += c.Duration / 60
	}
	fmt.Fprintf(&b,
		"# Summary of a chaos run\n\nbaton-chaos wrote this file.\n\n- command: `%s`\n- program: %s\n"+
			"- machine: %s\n- started %s, %.0f minutes under load: %s\n",
		r.Command, r.Version, r.Machine, r.Began, minutes, word)
	plot := strings.TrimSuffix(path, ".md") + ".svg"
	errs := []error{r.WritePlot(plot)}
	for _, c := range r.Clusters {
		fmt.Fprintf(&b, "\n## %d nodes\n\n```text", c.Nodes)
		summary := *c
		// Omit the attempts of payments that a fault delayed, which would take up half of the file.
		summary.SlowPayments = c.slowPayments(c.isUnexplained)
		errs = append(errs, summary.WriteText(&b))
		b.WriteString("```\n")
		if c.Usage != nil {
			fmt.Fprintf(&b, "\n![Memory, goroutines and open files during the run](%s)\n", filepath.Base(plot))
		}
	}
	return errors.Join(append(errs, os.WriteFile(path, b.Bytes(), 0o644))...)
}
