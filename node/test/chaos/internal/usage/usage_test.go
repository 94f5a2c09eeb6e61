package usage

import (
	"encoding/xml"
	"math"
	"strings"
	"testing"
)

// hour returns an hour of constant samples, with change applied to each sample.
func hour(change func(*Sample)) *Series {
	s := &Series{Nodes: []string{"node1"}, To: 3600}
	for at := 0.0; at < s.To; at += 5 {
		sample := Sample{Node: "node1", At: at, Started: 1, Resident: 200, Heap: 20, Goroutines: 100, Files: 50}
		change(&sample)
		s.Samples = append(s.Samples, sample)
	}
	return s
}

func TestCheck(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Sample)
		want   string
	}{
		"a cache that fills early":      {func(s *Sample) { s.Heap += min(s.At, 1200) }, ""},
		"a block cache that fills late": {func(s *Sample) { s.Heap += min(max(0, s.At-2400), blockCacheMiB) }, ""},
		"a peak at the end":             {func(s *Sample) { s.Files += max(0, s.At-3000) }, ""},
		"a sawtooth":                    {func(s *Sample) { s.Resident += math.Mod(s.At, 130) }, ""},
		"a leak outside the heap":       {func(s *Sample) { s.Resident += s.At / 12 }, "resident MiB grew by 100"},
		"a leak in the heap":            {func(s *Sample) { s.Heap += s.At / 30 }, "live heap MiB grew by 40"},
		"a leak of goroutines":          {func(s *Sample) { s.Goroutines += s.At / 30 }, "goroutines grew by 40"},
		"a leak of files":               {func(s *Sample) { s.Files += s.At / 30 }, "open files grew by 40"},
		"a restart": {
			func(s *Sample) { s.Started = min(s.At, 1) }, "the samples come from 2 processes",
		},
		"no answer in the second half": {func(s *Sample) { s.At /= 2 }, "too few samples: 240 and 0"},
	} {
		if got := strings.Join(hour(c.change).Check()[0].Violations, "; "); got != c.want {
			t.Errorf("%s: violations %q, want %q", name, got, c.want)
		}
	}
}

func TestParse(t *testing.T) {
	metrics := ""
	for _, line := range []string{
		"baton_start_time_seconds 7", "process_resident_memory_bytes 2.097152e+06", "go_gc_gogc_percent 300",
		"go_memstats_next_gc_bytes 4194304", "go_goroutines 3", "process_open_fds 4",
	} {
		if _, err := Parse("n", 5, metrics); err == nil {
			t.Errorf("no error without %s", line)
		}
		metrics += "# TYPE " + strings.Fields(line)[0] + " gauge\n" + line + "\n"
	}
	want := Sample{Node: "n", At: 5, Started: 7, Resident: 2, Heap: 1, Goroutines: 3, Files: 4}
	if got, err := Parse("n", 5, metrics); err != nil || got != want {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}

func TestPlotShowsGrowth(t *testing.T) {
	var plot struct {
		Lines []struct {
			Points string `xml:"points,attr"`
		} `xml:"g>polyline"`
	}
	if err := xml.Unmarshal(hour(func(s *Sample) { s.Files += s.At / 72 }).SVG(), &plot); err != nil {
		t.Fatal(err)
	}
	if files := plot.Lines[3].Points; !strings.HasPrefix(files, "0,60 ") || !strings.HasSuffix(files, " 357,0 ") {
		t.Errorf("50 to 100 files do not rise from the middle to the top: %s", files)
	}
}
