package features

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// Result is the measurement of one row at one size.
type Result struct {
	Row, Reference string
	Size           int
	Cost           Cost
	ReferenceCPU   time.Duration
}

func (r Result) ratio() float64 { return float64(r.Cost.CPU) / float64(r.ReferenceCPU) }

// Table contains the results of a run.
type Table []Result

// LoadTable reads a file that [Table.Save] wrote. It returns an empty table if path is empty.
func LoadTable(path string) (t Table, err error) {
	if path == "" {
		return nil, nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(text, &t)
	return t, err
}

// Save writes the table to a file, unless path is empty.
func (t Table) Save(path string) error {
	if path == "" {
		return nil
	}
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}

func (t Table) find(row string, size int) (Result, bool) {
	i := slices.IndexFunc(t, func(r Result) bool { return r.Row == row && r.Size == size })
	if i < 0 {
		return Result{}, false
	}
	return t[i], true
}

// Print writes one line per row, with three columns for each size. Where before contains the same row and size, each
// cell has the form "before > now".
func (t Table) Print(w io.Writer, before Table) error {
	var sizes []int
	var rows []Result
	for _, r := range t {
		if !slices.Contains(sizes, r.Size) {
			sizes = append(sizes, r.Size)
		}
		if !slices.ContainsFunc(rows, func(other Result) bool { return other.Row == r.Row }) {
			rows = append(rows, r)
		}
	}
	lines := []string{"feature"}
	for _, size := range sizes {
		lines[0] += fmt.Sprintf("\tsize %d: CPU ms\tratio\tMiB", size)
	}
	lines[0] += "\treference"
	for _, row := range rows {
		line := []string{row.Row}
		for _, size := range sizes {
			now := t.cells(row.Row, size)
			for i, old := range before.cells(row.Row, size) {
				if old != "" {
					now[i] = old + " > " + now[i]
				}
			}
			line = append(line, now[:]...)
		}
		lines = append(lines, strings.Join(append(line, row.Reference), "\t"))
	}
	out := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if _, err := fmt.Fprintln(out, strings.Join(lines, "\n")); err != nil {
		return err
	}
	return out.Flush()
}

// cells returns the CPU time, the ratio and the memory of a row. A figure that was not measured is empty.
func (t Table) cells(row string, size int) (cells [3]string) {
	r, ok := t.find(row, size)
	if !ok {
		return cells
	}
	ms := r.Cost.CPU.Seconds() * 1e3
	cells[0], cells[1] = fmt.Sprintf("%.3g", ms), fmt.Sprintf("%.1f", r.ratio())
	if ms >= 100 {
		cells[0] = fmt.Sprintf("%.0f", ms)
	}
	if r.Cost.PeakBytes > 0 {
		cells[2] = fmt.Sprint(r.Cost.PeakBytes >> 20)
	}
	return cells
}
