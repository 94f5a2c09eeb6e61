// Package report writes the result of a chaos run as JSON for CI systems, as an HTML page, and as text for the
// terminal.
package report

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"html/template"
	"os"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/fabric"
	"github.com/baton-ha/baton/node/test/chaos/internal/nemesis"
	"github.com/baton-ha/baton/node/test/chaos/internal/usage"
)

// Result is the result of a run, which tests one or more clusters.
type Result struct {
	Result   checker.Result `json:"result"`
	Version  string         `json:"version"`
	Machine  string         `json:"machine"`
	Began    string         `json:"began"` // RFC 3339
	Seed     uint64         `json:"seed"`
	Command  string         `json:"command"` // command line that reproduces the run
	Clusters []*Run         `json:"clusters"`
}

// Run is the result of one cluster. Times are in seconds since the start of the load.
type Run struct {
	Result   checker.Result `json:"result"`
	Nodes    int            `json:"nodes"`
	Seed     uint64         `json:"seed"`
	Dir      string         `json:"dir,omitempty"`
	Duration float64        `json:"duration_s"`

	Acknowledged  int     `json:"acknowledged"`
	Rejected      int     `json:"refused"`
	Reads         int     `json:"reads"`
	Unanswered    int     `json:"unanswered"`
	P50           float64 `json:"p50_ms"`
	P99           float64 `json:"p99_ms"`
	Worst         float64 `json:"max_ms"`
	Height        uint64  `json:"height"`
	LeaderChanges int     `json:"leader_changes"`
	Restarts      int     `json:"restarts"`

	Faults   []nemesis.Injected `json:"faults"`
	Kinds    []KindSummary      `json:"kinds"`
	Verdicts []*checker.Verdict `json:"verdicts"`
	Seconds  []load.Second      `json:"seconds"`
	// Gaps lists the periods of at least half a second in which no payment was acknowledged.
	Gaps    []Gap        `json:"gaps"`
	Spans   [][]Span     `json:"spans"` // by node
	Network fabric.Stats `json:"network"`
	// SlowPayments lists every payment that took longer than load.LongWait, with its attempts.
	SlowPayments []SlowPayment `json:"slow_payments"`
	// Usage and Notes are set only in a soak run. Notes describes its config and disk usage.
	Usage *usage.Series `json:"usage,omitempty"`
	Notes []string      `json:"notes,omitempty"`
	// Problems lists errors in the test harness itself.
	Problems []string `json:"problems"`
}

// Gap is a period in which no payment was acknowledged.
type Gap struct {
	From float64 `json:"from_s"`
	To   float64 `json:"to_s"`
}

// Span is a period during which a node reported the same state.
type Span struct {
	From  float64 `json:"from_s"`
	To    float64 `json:"to_s"`
	State string  `json:"state"` // leader, follower, ..., or "silent"
	Term  uint64  `json:"term"`
	Lease bool    `json:"lease"`
}

// KindSummary summarizes all faults of one kind.
type KindSummary struct {
	Kind  string `json:"kind"`
	Class string `json:"class"`
	Text  string `json:"text"`
	Count int    `json:"count"`
	// WaitMedian and WaitWorst are the median and maximum of Injected.Wait, in seconds, over the faults that left a
	// majority connected.
	WaitMedian float64 `json:"wait_median_s"`
	WaitWorst  float64 `json:"wait_worst_s"`
	// LostMajority counts the faults that left no node connected to a majority, so that the cluster could not make
	// progress.
	LostMajority int `json:"lost_majority"`
	// WaitWithoutMajority is the longest wait of any client in those faults, in seconds.
	WaitWithoutMajority float64 `json:"wait_without_majority_s"`
}

// Measure computes the fields that are derived from the client history.
func (r *Run) Measure(ops []load.Op, end time.Duration, kinds []nemesis.Kind) {
	r.Duration = end.Seconds()
	for _, op := range ops {
		switch {
		case op.Kind == load.Read:
			r.Reads++
		case op.Outcome == load.Done:
			r.Acknowledged++
		case op.Outcome == load.Rejected:
			r.Rejected++
		default:
			r.Unanswered++
		}
	}
	took := load.Latencies(ops)
	r.P50 = ms(load.Percentile(took, 50))
	r.P99 = ms(load.Percentile(took, 99))
	r.Worst = ms(load.Percentile(took, 100))
	r.Seconds = load.Seconds(ops, end)
	for _, g := range load.Gaps(ops, end, 500*time.Millisecond) {
		r.Gaps = append(r.Gaps, Gap{g.From.Seconds(), g.To.Seconds()})
	}
	for i := range r.Faults {
		r.Faults[i].Wait = longestWait(ops, r.Faults[i])
	}
	for _, k := range kinds {
		r.Kinds = append(r.Kinds, summarize(k, r.Faults))
	}
	slices.SortFunc(r.Faults, func(a, b nemesis.Injected) int { return cmp.Compare(a.Start, b.Start) })
}

// longestWait returns the longest wait, in seconds, for a payment that was in flight between the start of a fault and
// recovery. Time before the start of the fault is not counted.
func longestWait(ops []load.Op, f nemesis.Injected) (longest float64) {
	for i := range ops {
		op := &ops[i]
		if op.Kind == load.Transfer && op.Outcome == load.Done && op.Sent().Seconds() <= f.Recovered {
			longest = max(longest, op.Return.Seconds()-max(op.Sent().Seconds(), f.Start))
		}
	}
	return longest
}

// summarize summarizes the faults of kind k.
func summarize(k nemesis.Kind, faults []nemesis.Injected) KindSummary {
	s := KindSummary{Kind: k.Name, Class: string(k.Class), Text: k.Text}
	var waits []float64
	for _, f := range faults {
		if f.Kind != k.Name {
			continue
		}
		s.Count++
		if f.Majority {
			waits = append(waits, f.Wait)
		} else {
			s.LostMajority++
			s.WaitWithoutMajority = max(s.WaitWithoutMajority, f.Wait)
		}
	}
	if len(waits) > 0 {
		slices.Sort(waits)
		s.WaitMedian = waits[(len(waits)-1)/2]
		s.WaitWorst = waits[len(waits)-1]
	}
	return s
}

// Evaluate sets Result. A run passes only if there are no problems and every check passed.
func (r *Run) Evaluate() {
	r.Result = checker.Pass
	if len(r.Problems) > 0 {
		r.Result = checker.Fail
	}
	for _, v := range r.Verdicts {
		r.Result = checker.Worst(r.Result, v.Result)
	}
}

// Word returns the word that reports print for a result.
func Word(r checker.Result) string {
	switch r {
	case checker.Pass:
		return "passed"
	case checker.Fail:
		return "FAILED"
	default:
		return string(r)
	}
}

// WriteJSON writes the result as JSON.
func (r *Result) WriteJSON(path string) error {
	data, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(data, '\n'), 0o644)
}

// WritePlot writes an SVG plot of a soak run's resource usage. It writes nothing for other runs.
func (r *Result) WritePlot(path string) error {
	if u := r.Clusters[0].Usage; u != nil {
		return os.WriteFile(path, u.SVG(), 0o644)
	}
	return nil
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

//go:embed page.html
var page string

// WriteHTML writes the result as a self-contained HTML page.
func (r *Result) WriteHTML(path string) error {
	t, err := template.New("page").Funcs(template.FuncMap{"word": Word}).Parse(page)
	if err != nil {
		return err
	}
	data, err := json.Marshal(r) // escapes <, > and &, so the text is safe in a script element
	if err != nil {
		return err
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	if err := t.Execute(f, map[string]any{"Result": r, "Data": template.JS(data)}); err != nil {
		_ = f.Close()
		return err
	}
	return f.Close()
}
