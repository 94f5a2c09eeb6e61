// Package usage samples the memory, goroutine count and open files of nodes, checks that they do not grow over time,
// and plots them.
package usage

import (
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/baton-ha/baton/node/localnet/checker"
)

// Sample is the resource usage of one node at one point in time.
type Sample struct {
	Node string `json:"node"`
	// At is in seconds since the start of the load.
	At float64 `json:"at_s"`
	// Started is the Unix time at which the node's process started.
	Started  float64 `json:"started"`
	Resident float64 `json:"resident_mib"`
	// Heap is the memory that the last garbage collection found in use.
	Heap       float64 `json:"heap_mib"`
	Goroutines float64 `json:"goroutines"`
	Files      float64 `json:"files"`
}

// Parse extracts a sample from a node's /metrics response.
func Parse(node string, at float64, metrics string) (Sample, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(metrics))
	if err != nil {
		return Sample{}, fmt.Errorf("metrics of %s: %w", node, err)
	}
	gauge := func(name string) float64 {
		found := families[name].GetMetric()
		if len(found) == 0 {
			err = fmt.Errorf("%s has no metric %s", node, name)
			return 0
		}
		return found[0].GetGauge().GetValue()
	}
	s := Sample{
		Node: node, At: at, Started: gauge("baton_start_time_seconds"),
		Resident: gauge("process_resident_memory_bytes") / (1 << 20),
		// The runtime sets the next collection to GOGC percent above the memory in use.
		Heap:       gauge("go_memstats_next_gc_bytes") / (1 + gauge("go_gc_gogc_percent")/100) / (1 << 20),
		Goroutines: gauge("go_goroutines"), Files: gauge("process_open_fds"),
	}
	return s, err
}

// quantity is one value of a sample.
type quantity struct {
	name string
	of   func(Sample) float64
	// slack is the amount of growth that is tolerated.
	slack float64
}

// blockCacheMiB is the default size of the store's cache of table blocks. The warm-up fills all other caches for good,
// but this one loses its entries whenever a compaction replaces a table, so it may grow at any time.
const blockCacheMiB = 32

func quantities() []quantity {
	return []quantity{
		// The store allocates and frees 32 MiB memtables, and the garbage collector doubles the heap's growth.
		{"resident MiB", func(s Sample) float64 { return s.Resident }, 32 + 2*blockCacheMiB},
		{"live heap MiB", func(s Sample) float64 { return s.Heap }, 4 + blockCacheMiB},
		// These two vary with the node's role and its client connections.
		{"goroutines", func(s Sample) float64 { return s.Goroutines }, 25},
		{"open files", func(s Sample) float64 { return s.Files }, 20},
	}
}

// Series holds the samples of several nodes in chronological order.
type Series struct {
	Nodes   []string `json:"nodes"`
	Samples []Sample `json:"samples"`
	// To is the end of the faults, as in Sample.At.
	To float64 `json:"to_s"`
}

// values returns the sorted values of a node between two times.
func (s *Series) values(node string, of func(Sample) float64, from, to float64) (all []float64) {
	for _, sample := range s.Samples {
		if sample.Node == node && sample.At >= from && sample.At < to {
			all = append(all, of(sample))
		}
	}
	slices.Sort(all)
	return all
}

// minSamples is the minimum number of samples in each third of the run that Check compares.
const minSamples = 5

// Check returns a verdict for each node. A node passes if all its samples came from the same process, and no quantity
// grew between the middle and the last third of the fault period. The first third is ignored because caches are still
// filling. Check compares lower quartiles, because a fault raises a value only temporarily, whereas a leak raises its
// floor.
func (s *Series) Check() (all []*checker.Verdict) {
	third := s.To / 3
	for _, node := range s.Nodes {
		v := checker.NewVerdict(node+" was never restarted, and its resource usage levelled off", "")
		starts := slices.Compact(s.values(node, func(s Sample) float64 { return s.Started }, 0, s.To))
		if len(starts) > 1 {
			v.Fail("the samples come from %d processes", len(starts))
		}
		var details []string
		for _, q := range quantities() {
			second := s.values(node, q.of, third, s.To-third)
			last := s.values(node, q.of, s.To-third, s.To)
			if min(len(second), len(last)) < minSamples {
				v.Fail("too few samples: %d and %d", len(second), len(last))
				break
			}
			before := second[len(second)/4]
			after := last[len(last)/4]
			details = append(details, fmt.Sprintf("%s %.4g to %.4g (limit +%g)", q.name, before, after, q.slack))
			if after > before+q.slack {
				v.Fail("%s grew by %.4g", q.name, after-before)
			}
		}
		all = append(all, v.Describe("%s", strings.Join(details, ", ")))
	}
	return all
}
