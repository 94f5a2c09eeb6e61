package long

import (
	"testing"
	"time"
)

// Suite describes a soak test: the simulator to run, and the file in which its results are recorded.
type Suite struct {
	File  string // path of the record, relative to the test's directory
	About string
	// Target is the number of seeds after which the record is complete.
	Target  uint64
	Workers int
	Run     func(seed uint64) Outcome
	// Rare lists the code paths that must have been reached once Enough seeds have been run.
	Rare   []string
	Enough uint64
}

// Continue runs more seeds for the duration d and updates the record. It does nothing if d is 0.
func (s *Suite) Continue(t *testing.T, d time.Duration) {
	t.Helper()
	if d == 0 {
		return
	}
	source, err := CleanSource()
	if err != nil {
		t.Fatal(err)
	}
	r, err := s.extend(t.Context(), source, d)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d seeds, %d steps, %d s of virtual time", r.Seeds, r.Steps, r.SimulatedSeconds)
}

// Check fails the test if the record contains a failure without a cause, or missed one of the Rare code paths.
func (s *Suite) Check(t *testing.T) {
	t.Helper()
	r, err := Load(s.File)
	if err != nil {
		t.Fatal(err)
	}
	if r.Seeds == 0 {
		t.Errorf("%s has no seeds", s.File)
	}
	for _, c := range r.Complaints(s.Enough, s.Rare) {
		t.Error(c)
	}
}
