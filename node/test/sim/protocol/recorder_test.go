package protocol

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

var flagRecord = flag.String("record", "", "write recordings for raftify/proof to this directory (make prove)")

func writeRecording(t *testing.T, name string, r *Recording) {
	t.Helper()
	text, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(*flagRecord, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(*flagRecord, name+".json"), text, 0o644); err != nil {
		t.Fatal(err)
	}
}

// TestRecordSeeds checks that recording does not change a run. With -record it also writes the recordings.
func TestRecordSeeds(t *testing.T) {
	from, to := uint64(1), uint64(2)
	if *flagRecord != "" {
		from, to = seedRange(t)
	}
	for seed := from; seed <= to; seed++ {
		s := newSim(seed, Options{})
		if s.randomize(); s.set.restore {
			continue // the specification does not model stale copies
		}
		recording := NewRecording()
		got := Run(seed, Options{Recording: recording})
		if got.Violation != "" {
			t.Errorf("seed %d: %s", seed, got.Violation)
		}
		if *flagRecord != "" {
			writeRecording(t, fmt.Sprint(seed), recording)
		} else if want := Run(seed, Options{}); got.Events != want.Events || got.Height != want.Height {
			t.Errorf("seed %d: %d events and height %d with the recorder, but %d and %d without it",
				seed, got.Events, got.Height, want.Events, want.Height)
		}
	}
}
