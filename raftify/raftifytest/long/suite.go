package long

import (
	"testing"
	"time"
)

// Suite is a simulator with its record.
type Suite struct {
	File  string // the record, in the directory of the test
	About string
	// Target is the number of seeds after which the record is complete.
	Target  uint64
	Workers int
	Run     func(seed uint64) Outcome
	// Rare are branches that the runs must have reached when there are Enough seeds.
	Rare   []string
	Enough uint64
}

// Continue runs further seeds for a time and updates the record. With 0 it does nothing.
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

// Check fails if the recorded runs found a violation, or did not reach each rare branch.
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
