// Package long runs soak tests: a very large number of simulator seeds, split over several sessions. It records the
// results in a file, and each session continues with the next seed. A record can only be written from a clean
// checkout, and applies to one version of the core. Failed seeds stay in the record permanently.
package long

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// Outcome is the result of one seed.
type Outcome struct {
	Steps     uint64         // number of simulator steps
	Simulated time.Duration  // simulated time
	Branches  map[string]int // how often each rare code path was taken
	Violation string         // the invariant violation, or "" if there was none
}

// Range describes an inclusive range of seeds that were run at one commit.
type Range struct {
	From    uint64 `json:"from"`
	To      uint64 `json:"to"`
	Commit  string `json:"commit"`
	Seconds int    `json:"wall_seconds"`
	Workers int    `json:"workers"`
	Go      string `json:"go"`
	Steps   uint64 `json:"steps"`
}

// Failure describes a seed that violated an invariant.
type Failure struct {
	Seed      uint64 `json:"seed"`
	Commit    string `json:"commit"`
	Violation string `json:"violation"`
	// Cause is filled in by the person who investigates the failure, and names the commit that fixes it. Running the
	// seed again would prove nothing, because almost any change to the code gives a seed a different schedule.
	Cause string `json:"cause"`
}

func (f Failure) String() string {
	return fmt.Sprintf("seed %d at %s: %s", f.Seed, f.Commit, f.Violation)
}

// Record holds the accumulated results of a soak test, as stored in its JSON file. The only field to edit by hand is
// the Cause of a failure. A session overwrites the file, so do not edit it or start a second session while one runs.
type Record struct {
	About            string         `json:"about"`
	Core             string         `json:"core"`  // see CoreHash
	Seeds            uint64         `json:"seeds"` // total over all ranges
	Steps            uint64         `json:"steps"`
	SimulatedSeconds uint64         `json:"simulated_seconds"`
	WallSeconds      int            `json:"wall_seconds"`
	Target           uint64         `json:"target_seeds"`
	Ranges           []Range        `json:"ranges"`
	Branches         map[string]int `json:"branches"`
	Failures         []Failure      `json:"failures"` // including failures on earlier versions of the core
}

// Load reads a record. If the file does not exist, the record is empty.
func Load(path string) (*Record, error) {
	r := &Record{Branches: map[string]int{}, Failures: []Failure{}}
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, fmt.Errorf("load record: %w", err)
	}
	if err := json.Unmarshal(b, r); err != nil {
		return nil, fmt.Errorf("load record %s: %w", path, err)
	}
	return r, r.check()
}

// check returns an error if there is a gap between the ranges, or if the totals are wrong.
func (r *Record) check() error {
	next := uint64(1)
	steps := uint64(0)
	for _, x := range r.Ranges {
		if x.From != next || x.To < x.From {
			return fmt.Errorf("record: range %d-%d does not follow %d", x.From, x.To, next-1)
		}
		next = x.To + 1
		steps = steps + x.Steps
	}
	if r.Seeds != next-1 || r.Steps != steps {
		return fmt.Errorf("record claims %d seeds and %d steps, but its ranges add up to %d and %d",
			r.Seeds, r.Steps, next-1, steps)
	}
	return nil
}

// Complaints lists the failures that have no cause yet. If at least enough seeds have been run, it also lists the rare
// code paths that no seed has reached.
func (r *Record) Complaints(enough uint64, rare []string) []string {
	var out []string
	for _, f := range r.Failures {
		if f.Cause == "" {
			out = append(out, fmt.Sprintf(`%v (investigate it, and fill in its "cause" in the record)`, f))
		}
	}
	for _, b := range rare {
		if r.Seeds >= enough && r.Branches[b] == 0 {
			out = append(out, fmt.Sprintf("%d seeds never reached %q", r.Seeds, b))
		}
	}
	return out
}

// extend runs the seeds that follow the recorded seeds, for roughly limit or until Target is reached, and saves the
// record. If the existing record is for a different version of the core, it starts over and keeps only the failures.
// The error lists the seeds that failed in this session.
func (s *Suite) extend(ctx context.Context, source Source, limit time.Duration) (*Record, error) {
	r, err := Load(s.File)
	if err != nil {
		return nil, err
	}
	if r.Core != source.Core {
		r = &Record{Core: source.Core, Branches: map[string]int{}, Failures: r.Failures}
	}
	r.About = s.About
	r.Target = s.Target
	part := Range{From: r.Seeds + 1, Commit: source.Commit, Workers: s.Workers, Go: runtime.Version()}
	began := time.Now()
	var mu sync.Mutex
	var simulated time.Duration
	var failed error
	branches := maps.Clone(r.Branches)
	next := part.From
	var wg sync.WaitGroup
	for range s.Workers {
		wg.Go(func() {
			for {
				mu.Lock()
				seed := next
				if seed > s.Target || time.Since(began) > limit || ctx.Err() != nil {
					mu.Unlock()
					return
				}
				next++
				mu.Unlock()
				o := s.runSeed(seed)
				mu.Lock()
				part.Steps += o.Steps
				simulated += o.Simulated
				for k, n := range o.Branches {
					branches[k] += n
				}
				if o.Violation != "" {
					// Save the failure now, because the session may be killed before it ends.
					f := Failure{Seed: seed, Commit: source.Commit, Violation: o.Violation}
					r.addFailure(f)
					failed = errors.Join(failed, errors.New(f.String()), r.save(s.File))
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	if next == part.From {
		return r, ctx.Err()
	}
	part.To = next - 1
	part.Seconds = int(time.Since(began).Seconds())
	r.Ranges = append(r.Ranges, part)
	r.Seeds = part.To
	r.Steps += part.Steps
	r.SimulatedSeconds += uint64(simulated.Seconds())
	r.WallSeconds += part.Seconds
	r.Branches = branches
	return r, errors.Join(failed, r.save(s.File))
}

// runSeed runs one seed, and treats a panic as a violation.
func (s *Suite) runSeed(seed uint64) (o Outcome) {
	defer func() {
		if r := recover(); r != nil {
			debug.PrintStack() // not in the violation, which must be the same for every run of the seed
			o.Violation = fmt.Sprint("panic: ", r)
		}
	}()
	return s.Run(seed)
}

// addFailure appends f, unless the same failure is already waiting for its cause. That happens when a session repeats
// the seeds of an interrupted session.
func (r *Record) addFailure(f Failure) {
	open := func(old Failure) bool { return old.Seed == f.Seed && old.Violation == f.Violation && old.Cause == "" }
	if !slices.ContainsFunc(r.Failures, open) {
		r.Failures = append(r.Failures, f)
	}
}

func (r *Record) save(path string) error {
	b, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return fmt.Errorf("save record: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("save record: %w", err)
	}
	temp := path + ".tmp"
	if err := os.WriteFile(temp, append(b, '\n'), 0o644); err != nil {
		return fmt.Errorf("save record: %w", err)
	}
	if err := os.Rename(temp, path); err != nil {
		return fmt.Errorf("save record: %w", err)
	}
	return nil
}
