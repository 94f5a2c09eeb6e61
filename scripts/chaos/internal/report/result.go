// Package report writes the result of a chaos run: JSON for CI systems, an HTML page, and a text for the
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

	"github.com/baton-ha/baton/node/sim/judge"
	"github.com/baton-ha/baton/node/sim/load"
	"github.com/baton-ha/baton/raftify/raftifytest/long"
	"github.com/baton-ha/baton/scripts/chaos/internal/fabric"
	"github.com/baton-ha/baton/scripts/chaos/internal/nemesis"
	"github.com/baton-ha/baton/scripts/chaos/internal/usage"
)

// Result is the result of a run, which tests one or more clusters.
type Result struct {
	OK       bool   `json:"ok"`
	Version  string `json:"version"`
	Machine  string `json:"machine"`
	Began    string `json:"began"` // RFC 3339
	Seed     uint64 `json:"seed"`
	Command  string `json:"command"` // repeats the run
	Clusters []*Run `json:"clusters"`
	// Source is the checkout at the start of a run that writes a record.
	Source long.Source `json:"source,omitzero"`
}

// Run is the result of one cluster. Times are in seconds since the start of the load.
type Run struct {
	OK       bool    `json:"ok"`
	Nodes    int     `json:"nodes"`
	Seed     uint64  `json:"seed"`
	Dir      string  `json:"dir,omitempty"`
	Duration float64 `json:"duration_s"`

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
	Verdicts []*judge.Verdict   `json:"verdicts"`
	Seconds  []load.Second      `json:"seconds"`
	// Gaps lists the times of at least half a second without an acknowledged payment.
	Gaps    []Gap        `json:"gaps"`
	Spans   [][]Span     `json:"spans"` // by node
	Network fabric.Stats `json:"network"`
	// Usage and Notes are set in a soak run. Notes are lines about its config and its disks.
	Usage *usage.Series `json:"usage,omitempty"`
	Notes []string      `json:"notes,omitempty"`
	// Problems lists the errors of the test program itself.
	Problems []string `json:"problems"`
}

// Gap is a time without an acknowledged payment.
type Gap struct {
	From float64 `json:"from_s"`
	To   float64 `json:"to_s"`
}

// Span is a time during which a node reported the same state.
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
	// GapMedian and GapWorst are times without an acknowledged payment, in seconds.
	GapMedian float64 `json:"gap_median_s"`
	GapWorst  float64 `json:"gap_worst_s"`
	// LostMajority counts the faults that left no node connected to a majority. Then the cluster cannot make progress.
	LostMajority int `json:"lost_majority"`
}

// Measure computes the fields that follow from the history.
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
	all := load.Gaps(ops, end, 0)
	for i := range r.Faults {
		r.Faults[i].Gap = longestGap(all, r.Faults[i])
	}
	for _, k := range kinds {
		s := KindSummary{Kind: k.Name, Class: string(k.Class), Text: k.Text}
		var gaps []float64
		for _, f := range r.Faults {
			if f.Kind == k.Name {
				s.Count++
				gaps = append(gaps, f.Gap)
				if !f.Majority {
					s.LostMajority++
				}
			}
		}
		if s.Count > 0 {
			slices.Sort(gaps)
			s.GapMedian = gaps[(len(gaps)-1)/2]
			s.GapWorst = gaps[len(gaps)-1]
		}
		r.Kinds = append(r.Kinds, s)
	}
	slices.SortFunc(r.Faults, func(a, b nemesis.Injected) int { return cmp.Compare(a.Start, b.Start) })
}

// longestGap returns the longest gap that a fault may have caused. It considers gaps between the start of the fault and
// the recovery, and counts only their time after the start.
func longestGap(gaps []load.Gap, f nemesis.Injected) float64 {
	w := 0.0
	for _, g := range gaps {
		from := g.From.Seconds()
		to := g.To.Seconds()
		if to < f.Start || from > f.Recovered {
			continue
		}
		w = max(w, to-max(from, f.Start))
	}
	return w
}

// Judge sets OK. It is true if there are no problems and no check failed.
func (r *Run) Judge() {
	r.OK = len(r.Problems) == 0
	for _, v := range r.Verdicts {
		r.OK = r.OK && v.Result != judge.Fail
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

// WritePlot writes the usage of a soak run as SVG. It writes nothing for other runs.
func (r *Result) WritePlot(path string) error {
	if u := r.Clusters[0].Usage; u != nil {
		return os.WriteFile(path, u.SVG(), 0o644)
	}
	return nil
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

//go:embed page.html
var page string

// WriteHTML writes the result as an HTML page that loads no other file.
func (r *Result) WriteHTML(path string) error {
	t, err := template.New("page").Parse(page)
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
