package load

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPeerCheckpoints(t *testing.T) {
	const (
		start = "LOG:  checkpoint starting: time\n"
		end   = "LOG:  checkpoint complete: wrote 4 buffers\n"
	)
	log := filepath.Join(t.TempDir(), "log")
	count := func(text string) checkpointCounts {
		if err := os.WriteFile(log, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := countCheckpoints([]string{log})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	for name, tc := range map[string]struct {
		before, during string
		want           bool
	}{
		"none":               {"", "", false},
		"completed earlier":  {start + end, "", false},
		"starts":             {start + end, start, true},
		"ends":               {start, end, true},
		"starts and ends":    {"", start + end, true},
		"runs all the while": {start, "", true},
	} {
		if got := count(tc.before + tc.during).runningSince(count(tc.before)); got != tc.want {
			t.Errorf("%s: running is %t, want %t", name, got, tc.want)
		}
	}
}
