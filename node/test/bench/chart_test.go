package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// TestChartOmitsLoadsWithoutResults verifies that the chart skips loads under which no request finished. That can
// happen in a short run on a busy machine, and a logarithmic axis cannot show zero.
func TestChartOmitsLoadsWithoutResults(t *testing.T) {
	shapes := []load.Shape{
		{Clients: 7, List: 1, Transfers: 1},
		{Clients: 13, List: 1, Transfers: 1},
		{Clients: 24, List: 64, Transfers: 1},
	}
	r := &report{
		Systems: []string{"baton", peerComet},
		Runs: map[string]map[string][]*load.Result{
			"baton":   {"7": {{PerSecond: 300, P50: 3}}, "13": {{}}, "24x64": {{PerSecond: 9000, P50: 150}}},
			peerComet: {"7": {{}}, "13": {{}}, "24x64": {{}}},
		},
	}
	path := filepath.Join(t.TempDir(), "chart.svg")
	if err := r.writeChart(path, shapes); err != nil {
		t.Fatal(err)
	}
	svg, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for label, want := range map[string]int{"7": 1, "13": 0, "10000": 1, chartNames[peerComet]: 1} {
		if got := strings.Count(string(svg), ">"+label+"</text>"); got != want {
			t.Errorf("the label %q appears %d times, want %d", label, got, want)
		}
	}
}
