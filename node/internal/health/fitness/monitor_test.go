package fitness

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/core"
)

// fitnessLog is an election that records what Health reports.
type fitnessLog []core.Fitness

func (l *fitnessLog) SetFitness(f core.Fitness) bool {
	*l = append(*l, f)
	return true
}

func (l *fitnessLog) AwaitLoop(context.Context) error { return nil }

// TestHealthReportsFitness verifies that each change in fitness is reported to the election exactly once. A node that
// is shutting down must stay unelectable, whatever later checks find.
func TestHealthReportsFitness(t *testing.T) {
	var log fitnessLog
	h := NewMonitor(Config{Disk: blockstore.Disk()}, &log)
	h.setResults(nil, nil, errors.New("the licence server does not answer"), nil)
	h.setResults(nil, nil, errors.New("the licence server does not answer"), nil)
	if got := health.Summary(h.Problems()); !strings.Contains(got, "licence server") || h.NoSpace() {
		t.Errorf("status %q", got)
	}
	h.setResults(errors.Join(errLowSpace, ErrNoSpace), nil, nil, nil)
	if !h.NoSpace() {
		t.Error("a node without free space must refuse transactions")
	}
	h.setResults(nil, nil, nil, nil)
	if got := health.Summary(h.Problems()); got != "ok" || h.NoSpace() {
		t.Errorf("status %q after all checks passed", got)
	}
	h.RefuseLeadership(t.Context())
	h.setResults(nil, nil, nil, nil)
	h.setResults(errLowSpace, nil, nil, nil)
	if want := (fitnessLog{core.Unfit, core.Unable, core.Fit, core.Leaving}); !slices.Equal(log, want) {
		t.Errorf("the election was told %v, want %v", log, want)
	}
}

// TestMissingKeyIsUnable verifies that a node without the processor key has the same fitness as a node without disk
// space, but does not report a full disk to clients.
func TestMissingKeyIsUnable(t *testing.T) {
	var log fitnessLog
	h := NewMonitor(Config{Disk: blockstore.Disk()}, &log)
	h.setResults(errLowSpace, nil, nil, keyring.ErrKeyMissing)
	if !slices.Equal(log, fitnessLog{core.Unable}) || h.NoSpace() {
		t.Errorf("the election was told %v; no space: %t", log, h.NoSpace())
	}
}

// callback is a fake election whose SetFitness method calls the function.
type callback func(core.Fitness)

func (f callback) SetFitness(x core.Fitness) bool {
	f(x)
	return true
}

func (callback) AwaitLoop(context.Context) error { return nil }

func TestHealthRun(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	app := func(context.Context) error { return errors.New("the licence server does not answer") }
	h := NewMonitor(Config{Disk: blockstore.Disk(), DataDir: t.TempDir(), FreeBytes: 1, App: app},
		callback(func(f core.Fitness) {
			if f == core.Unfit {
				cancel()
			}
		}))
	h.Run(ctx) // returns once the election has the result
	if got := health.Summary(h.Problems()); got != "the licence server does not answer" {
		t.Errorf("status %q", got)
	}
}

func TestCheckFreeSpace(t *testing.T) {
	dir := t.TempDir()
	if _, err := checkFreeSpace(blockstore.Disk(), dir, 1, 1); err != nil {
		t.Error(err)
	}
	if _, err := checkFreeSpace(blockstore.Disk(), dir, 1<<62, 1<<61); !errors.Is(err, ErrNoSpace) {
		t.Errorf("4 EiB are wanted: %v", err)
	}
	if _, err := checkFreeSpace(blockstore.Disk(), filepath.Join(dir, "none"), 1, 1); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a directory that does not exist: %v", err)
	}
}

func TestProbeDisk(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		if err := probeDisk(blockstore.Disk(), dir); err != nil {
			t.Fatal(err)
		}
	}
	if err := probeDisk(blockstore.Disk(), filepath.Join(dir, "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a directory that does not exist: %v", err)
	}
}

// TestCheckThatHangs verifies that a hanging health check counts as failed and is not started a second time. It passes
// again once a later call returns in time.
func TestCheckThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		var calls atomic.Int32
		c := asyncCheck{interval: time.Second, fn: func(context.Context) error { calls.Add(1); <-release; return nil }}
		var err error
		for range 20 {
			if err = c.poll(t.Context()); err != nil {
				break
			}
			time.Sleep(healthInterval)
		}
		if err == nil || calls.Load() != 1 {
			t.Fatalf("%d calls, last result %v", calls.Load(), err)
		}
		close(release)
		synctest.Wait()
		if err := c.poll(t.Context()); err == nil {
			t.Error("a late result counts as a success")
		}
		time.Sleep(2 * time.Second)
		if err := c.poll(t.Context()); err != nil || calls.Load() != 2 {
			t.Errorf("%d calls, %v", calls.Load(), err)
		}
		c.finish()
	})
}

// TestSlowCheckDoesNotFlap verifies that a slow check fails steadily. Each time that it passed, an equally slow leader
// would transfer its leadership to this node.
func TestSlowCheckDoesNotFlap(t *testing.T) {
	const late, almostLate = 3 * time.Second, 1800 * time.Millisecond
	for name, test := range map[string]struct {
		durations []time.Duration // of consecutive calls, repeating
		changes   int
	}{
		"always late":      {[]time.Duration{late}, 1},
		"around the limit": {[]time.Duration{late, almostLate, almostLate}, 1},
		"never late":       {[]time.Duration{almostLate}, 0},
		"late once":        {append([]time.Duration{late}, slices.Repeat([]time.Duration{almostLate}, 100)...), 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			calls, changes, failing := 0, 0, false
			c := asyncCheck{interval: probeInterval, fn: func(context.Context) error {
				time.Sleep(test.durations[calls%len(test.durations)])
				calls++
				return nil
			}}
			for range 3 * lateCheckWindow / healthInterval {
				if (c.poll(t.Context()) != nil) != failing {
					failing = !failing
					changes++
				}
				time.Sleep(healthInterval)
			}
			time.Sleep(late)
			if changes != test.changes {
				t.Errorf("%s: the result changed %d times, want %d", name, changes, test.changes)
			}
		})
	}
}

// TestHealthOfStore verifies that a node with a corrupt store is unfit to lead. A node that is configured with LeadLast
// must return to LastResort, not to Fit, once the problem is resolved.
func TestHealthOfStore(t *testing.T) {
	var log fitnessLog
	h := NewMonitor(Config{LeadLast: true}, &log)
	h.setResults(nil, &blockstore.CorruptionError{Op: blockstore.OpCheckFiles, Err: errors.New("7.sst")}, nil, nil)
	if p := h.Problems(); len(p) != 1 || p[0].Reason != api.ReasonCorrupt || !strings.Contains(p[0].Next, "reinit") {
		t.Errorf("problems %v", p)
	}
	h.setResults(nil, nil, nil, nil)
	if want := (fitnessLog{core.Unfit, core.LastResort}); !slices.Equal(log, want) {
		t.Errorf("the election was told %v, want %v", log, want)
	}
}
