package long

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// A second run continues where the first ended, the totals add up, and a failing seed is reported.
func TestContinue(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sub", "record.json")
	var mu sync.Mutex
	var seen []uint64
	run := func(seed uint64) Outcome {
		mu.Lock()
		seen = append(seen, seed)
		mu.Unlock()
		o := Outcome{Steps: seed, Simulated: time.Second, Branches: map[string]int{"b": 1}}
		if seed == 7 {
			o.Violation = "I1: two"
		}
		return o
	}
	s := Suite{File: path, Target: 5, Workers: 2, Run: run}
	if _, err := s.extend(t.Context(), Source{"first", "core"}, time.Hour); err != nil {
		t.Fatal(err)
	}
	s.Target = 10
	r, err := s.extend(t.Context(), Source{"second", "core"}, time.Hour)
	if err == nil || !strings.Contains(err.Error(), "seed 7") {
		t.Errorf("%v does not name the seed", err)
	}
	slices.Sort(seen)
	if !slices.Equal(seen, []uint64{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}) {
		t.Errorf("%v were run", seen)
	}
	if r.Seeds != 10 || r.Steps != 55 || r.SimulatedSeconds != 10 || len(r.Ranges) != 2 || r.Branches["b"] != 10 ||
		len(r.Failures) != 1 {
		t.Errorf("%+v", r)
	}
	if _, err := s.extend(t.Context(), Source{"second", "core"}, time.Hour); err != nil || len(seen) != 10 {
		t.Errorf("%v after the target, %d seeds", err, len(seen))
	}
	r, _ = s.extend(t.Context(), Source{"third", "changed core"}, time.Hour)
	if len(seen) != 20 || r.Seeds != 10 || len(r.Ranges) != 1 || r.Ranges[0].Commit != "third" {
		t.Errorf("runs on another core count: %+v", r)
	}

	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(strings.Replace(string(b), `"steps": 55`, `"steps": 56`, 1)),
		0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(path); err == nil {
		t.Error("an inconsistent record was accepted")
	}
}

// A failed seed is saved before its session ends, survives a change of the core, and is reported until it has a cause.
func TestFailureIsNeverDropped(t *testing.T) {
	const badSeed = 2
	dir := t.TempDir()
	s := Suite{File: filepath.Join(dir, "record.json"), Target: 3, Workers: 1}
	killed := filepath.Join(dir, "killed.json")
	s.Run = func(seed uint64) Outcome {
		o := Outcome{Steps: 1, Branches: map[string]int{"b": 1}}
		if seed == badSeed {
			o.Violation = "I1: two leaders"
		}
		if seed > badSeed && s.File != killed {
			// This is the file that the session would leave behind if it were killed now.
			if err := os.Link(s.File, killed); err != nil {
				t.Errorf("the failure has not been saved: %v", err)
			}
		}
		return o
	}
	if _, err := s.extend(t.Context(), Source{"first", "core"}, time.Hour); err == nil {
		t.Fatal("the failure was not reported")
	}
	want := []Failure{{Seed: badSeed, Commit: "first", Violation: "I1: two leaders"}}
	s.File = killed
	if r, err := Load(killed); err != nil || !slices.Equal(r.Failures, want) {
		t.Fatalf("after the kill: %+v, %v", r, err)
	}
	r, _ := s.extend(t.Context(), Source{"first", "core"}, time.Hour)
	if !slices.Equal(r.Failures, want) || r.Seeds != 3 || r.Branches["b"] != 3 {
		t.Errorf("the resumed session counted something twice: %+v", r)
	}

	s.Run = func(uint64) Outcome { return Outcome{} }
	if _, err := s.extend(t.Context(), Source{"second", "changed core"}, time.Hour); err != nil {
		t.Fatal(err)
	}
	r, err := Load(s.File)
	if err != nil || !slices.Equal(r.Failures, want) || len(r.Complaints(0, nil)) != 1 {
		t.Fatalf("after a change of the core: %+v, %v", r, err)
	}
	r.Failures[0].Cause = "fixed in second"
	if complaints := r.Complaints(0, nil); len(complaints) != 0 {
		t.Errorf("a failure with a cause is still reported: %q", complaints)
	}
}

// A panic counts as a failure, and the cause of an earlier failure does not excuse a new failure of the same seed.
func TestSeedFailsAgain(t *testing.T) {
	s := Suite{File: filepath.Join(t.TempDir(), "record.json"), Target: 1, Workers: 1}
	s.Run = func(uint64) Outcome { panic("index out of range") }
	r, _ := s.extend(t.Context(), Source{"first", "core"}, time.Hour)
	if len(r.Failures) != 1 || r.Failures[0].Violation != "panic: index out of range" {
		t.Fatalf("after a panic: %+v", r)
	}
	r.Failures[0].Cause = "fixed in second"
	if err := r.save(s.File); err != nil {
		t.Fatal(err)
	}
	r, _ = s.extend(t.Context(), Source{"second", "changed core"}, time.Hour)
	if len(r.Failures) != 2 || len(r.Complaints(0, nil)) != 1 {
		t.Errorf("after the same panic at a later commit: %+v", r)
	}
}
