package blockstore

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

func TestSlowSyncsAreLoggedAtALimitedRate(t *testing.T) {
	var (
		watch syncMonitor
		out   strings.Builder
	)
	log, now := zerolog.New(&out), time.Unix(1000, 0)
	for _, step := range []struct {
		name       string
		idle, wait time.Duration
		want       string // empty if nothing is logged
	}{
		{"a fast write", 0, slowSyncThreshold - 1, ""},
		{"the first slow write", 0, 300 * time.Millisecond, `"took":"300ms","suppressed":0`},
		{"a similar write", 0, 400 * time.Millisecond, ""},
		{"a much slower write", 0, 3 * time.Second, `"took":"3s","suppressed":1`},
		{"another stall", 0, 3 * time.Second, ""},
		{"a shorter stall", 0, time.Second, ""},
		{"a slow write after the interval", slowSyncLogInterval, time.Second, `"took":"1s","suppressed":2`},
	} {
		out.Reset()
		watch.begin(now.Add(step.idle))
		now = now.Add(step.idle + step.wait)
		if got := watch.end(now, &log); got != step.wait {
			t.Errorf("%s took %v, want %v", step.name, got, step.wait)
		}
		if got := out.String(); (got == "") != (step.want == "") || !strings.Contains(got, step.want) {
			t.Errorf("%s logged %q, want %q", step.name, got, step.want)
		}
	}
}
