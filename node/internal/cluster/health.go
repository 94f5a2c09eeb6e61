package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus/keyring"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	healthEvery   = 500 * time.Millisecond
	healthTimeout = 2 * time.Second // a check that takes longer has failed
	probeEvery    = 5 * time.Second
	probeFile     = "write.probe"
	reserveShare  = 4 // the reserve is a quarter of HealthConfig.FreeBytes (PROTOCOL R24)
)

var (
	errLowSpace = errors.New("little free space")
	errNoCode   = errors.New("no code for the next block")
)

// ErrNoSpace is the result of a check that found less free space than the reserve.
var ErrNoSpace = errors.New("no free space in reserve")

// HealthConfig has the settings and dependencies of a Health.
type HealthConfig struct {
	// DataDir is the directory whose disk must accept writes.
	DataDir string
	// Disk is the file system of that directory.
	Disk blockstore.FS
	// Store checks the files in that directory, see [blockstore.Store.Check]. It is nil for no check.
	Store interface{ Check() error }
	// FreeBytes is how much free space that disk should have; 0 is not checked.
	FreeBytes uint64
	// Code returns why this program cannot execute the next block, nil if it can. It is nil for no check.
	Code interface{ MissingCode() error }
	// Clock checks the wall clock, see Clocks.Check. It is nil for no check.
	Clock interface{ Check() error }
	// Keys checks the processor key, see KeyRotation.Check. It is nil for no check.
	Keys interface{ Check() error }
	// App is the application's own check, nil for none.
	App func(ctx context.Context) error
	// Speed is nil for no check. LeadLast has this node lead only while no healthy one can.
	Speed    *Speed
	LeadLast bool
}

// FitnessSetter is the part of driver.Node that Health needs.
type FitnessSetter interface {
	SetFitness(f core.Fitness) bool
	AwaitLoop(ctx context.Context) error
}

// Health checks whether this node should lead, and owns the result. It reports the result to the election, which moves
// the leadership to a healthy node if there is one. An error of the store itself is not its concern: that error ends
// the node (PROTOCOL R24).
type Health struct {
	cfg      HealthConfig
	election FitnessSetter
	wake     chan struct{} // holds one element while a check is due at once
	stopping atomic.Bool   // this node must not be elected again, even if all checks pass
	noSpace  atomic.Bool
	free     atomic.Uint64
	impaired atomic.Bool // a check besides that of the speed has failed
	why      atomic.Pointer[string]

	mu       sync.Mutex
	reported core.Fitness // the newest that the election has received
	problems []api.Problem
}

// NewHealth returns a Health that reports to election, which is nil on a replica.
func NewHealth(cfg HealthConfig, election FitnessSetter) *Health {
	return &Health{cfg: cfg, election: election, wake: make(chan struct{}, 1)}
}

// CheckNow starts a check immediately, because something has changed.
func (h *Health) CheckNow() {
	wait.Wake(h.wake)
}

// Problems returns the problems of the disk, the store, the application and the speed. The caller must not change the
// list.
func (h *Health) Problems() []api.Problem {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.problems
}

// NoSpace reports whether the reserved disk space is used up. As the leader this node must accept no new transactions
// then (PROTOCOL R24).
func (h *Health) NoSpace() bool { return h.noSpace.Load() }

// Impaired reports whether this node should not lead, for another reason than its speed.
func (h *Health) Impaired() bool { return h.impaired.Load() || h.Stopping() }

// WhyUnfit returns why this node leaves the leadership to others, "" if it does not. It never waits.
func (h *Health) WhyUnfit() string {
	if h.Stopping() {
		return "it is about to stop"
	}
	return *cmp.Or(h.why.Load(), new(""))
}

// Stopping reports whether RefuseLeadership was called.
func (h *Health) Stopping() bool { return h.stopping.Load() }

// Run repeats all checks until ctx ends.
func (h *Health) Run(ctx context.Context) {
	disk := asyncCheck{every: probeEvery, fn: func(context.Context) error {
		return probeDisk(h.cfg.Disk, h.cfg.DataDir)
	}}
	store := asyncCheck{every: probeEvery}
	if h.cfg.Store != nil {
		store.fn = func(context.Context) error { return h.cfg.Store.Check() }
	}
	app := asyncCheck{fn: h.cfg.App}
	defer store.finish()
	defer app.finish()
	defer disk.finish()
	for range wait.Ticks(ctx, healthEvery, h.wake) {
		free, space := checkFreeSpace(h.cfg.Disk, h.cfg.DataDir, h.cfg.FreeBytes)
		h.free.Store(free)
		var code, clock, keys error
		if h.cfg.Keys != nil {
			keys = h.cfg.Keys.Check()
		}
		if h.cfg.Clock != nil {
			clock = h.cfg.Clock.Check()
		}
		if h.cfg.Code != nil {
			if err := h.cfg.Code.MissingCode(); err != nil {
				code = fmt.Errorf("%w: %w", errNoCode, err)
			}
		}
		writes := disk.poll(ctx)
		if writes != nil {
			writes = fmt.Errorf("a test write to the disk of the data directory: %w", writes)
		}
		h.set(errors.Join(space, writes), store.poll(ctx), app.poll(ctx), errors.Join(code, clock, keys))
	}
}

// cannotBuild reports whether the result of the checks keeps a leader from building any block for clients. Such a node
// ranks below every node that is only unfit (PROTOCOL R24).
func cannotBuild(err error) bool {
	return errors.Is(err, ErrNoSpace) || errors.Is(err, errNoCode) || errors.Is(err, keyring.ErrMissing)
}

// RefuseLeadership makes sure that a node that is about to stop is not elected any more: the cluster would lose its
// leader again immediately. It returns when the election has received that, or when ctx ends. The node still votes and
// acknowledges. A leader that nobody can replace keeps leading.
func (h *Health) RefuseLeadership(ctx context.Context) {
	h.stopping.Store(true)
	h.report(core.Leaving)
	_ = h.election.AwaitLoop(ctx) // an election that has stopped elects nobody
}

// set stores the result of all checks. Other parts report the problem in other.
func (h *Health) set(disk, store, app, other error) {
	var problems []api.Problem
	if disk != nil {
		problems = append(problems, problemOf(disk, api.ReasonDiskFailing))
	}
	if store != nil {
		problems = append(problems, storeProblem(store))
	}
	if app != nil {
		problems = append(problems, problemOf(app, api.ReasonApplication))
	}
	slow, yields := h.cfg.Speed.Slow()
	if slow != "" {
		problems = append(problems, health.NewProblem(api.ReasonSlow, "%s", slow))
	}
	err, fitness, why := errors.Join(disk, store, app, other), core.Fit, ""
	switch {
	case cannotBuild(err):
		fitness, why = core.Unable, oneLine(err)
	case err != nil:
		fitness, why = core.Unfit, oneLine(err)
	case yields:
		fitness, why = core.Unfit, cmp.Or(slow, "it seems slow")
	case h.cfg.LeadLast:
		fitness, why = core.LastResort, `it has "lead": "last"`
	}
	h.noSpace.Store(errors.Is(err, ErrNoSpace))
	h.impaired.Store(err != nil)
	h.why.Store(&why)
	h.mu.Lock()
	h.problems = problems
	h.mu.Unlock()
	h.report(fitness)
}

// problemOf returns the problem for the error of a check. reason is for errors that are not about free space.
func problemOf(err error, reason api.Reason) api.Problem {
	if errors.Is(err, ErrNoSpace) {
		reason = api.ReasonDiskFull
	} else if errors.Is(err, errLowSpace) {
		reason = api.ReasonDiskLow
	}
	return health.NewProblem(reason, "%s", oneLine(err))
}

func oneLine(err error) string {
	return fmt.Sprintf("%.500s", strings.ReplaceAll(err.Error(), "\n", "; "))
}

// storeProblem returns the problem for an error of the check of the store.
func storeProblem(err error) api.Problem {
	p := problemOf(err, api.ReasonDamaged)
	if damage, ok := errors.AsType[*blockstore.CorruptionError](err); ok {
		p.Text = damage.Err.Error() + ", so the store cannot compact its files"
		p.Next = "Check that disk. Then stop the node, run `baton reinit`, and start it."
	} else if errors.Is(err, blockstore.ErrFilesLost) {
		p.Text += ". Never stop two such nodes at once: each loses its chain when it stops"
		p.Next = "Find what deletes files. Save the chain with `baton block export` on a running node, with --state " +
			"if it prunes blocks. Then on one node at a time, when `baton check --stop NODE` allows it: stop it, " +
			"run `baton reinit`, and start it."
	} else {
		p = problemOf(err, api.ReasonDiskFailing)
	}
	return p
}

// report passes a change of the fitness to the election.
func (h *Health) report(f core.Fitness) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stopping.Load() {
		f = core.Leaving
	}
	if f != h.reported && h.election != nil {
		h.reported = f
		h.election.SetFitness(f)
	}
}

// asyncCheck runs a function that may never return. A new call starts only after the last one has returned.
type asyncCheck struct {
	every time.Duration
	fn    func(ctx context.Context) error // nil always passes

	running chan error // receives the result; nil while no call is running
	started time.Time
	last    error
}

// poll returns the newest result. A call that has been running for too long is an error.
func (c *asyncCheck) poll(ctx context.Context) error {
	if c.fn == nil {
		return nil
	}
	if c.running == nil && (c.started.IsZero() || time.Since(c.started) >= c.every) {
		c.running, c.started = make(chan error, 1), time.Now()
		go func(result chan error) {
			ctx, cancel := context.WithTimeout(ctx, healthTimeout)
			defer cancel()
			result <- c.fn(ctx)
		}(c.running)
	}
	if c.running == nil {
		return c.last
	}
	select {
	case c.last = <-c.running:
		c.running = nil
	case <-time.After(healthEvery / 10):
		if d := time.Since(c.started); d > healthTimeout {
			c.last = fmt.Errorf("no answer for %v", d.Round(time.Second))
		}
	case <-ctx.Done():
	}
	return c.last
}

// finish waits for a running call, but not longer than healthTimeout: a disk that hangs must not keep the node from
// stopping.
func (c *asyncCheck) finish() {
	if c.running == nil {
		return
	}
	select {
	case <-c.running: //nolint:errcheck // the result is not needed any more
	case <-time.After(healthTimeout):
	}
}

// FreeBytes returns the free space on the disk of the data directory at the last check.
func (h *Health) FreeBytes() uint64 { return h.free.Load() }

// checkFreeSpace returns the free space on the disk of a directory, and an error if that is less than wanted.
func checkFreeSpace(disk blockstore.FS, dir string, want uint64) (free uint64, _ error) {
	usage, err := disk.GetDiskUsage(dir)
	const mib = 1 << 20
	switch free = usage.AvailBytes; {
	case err != nil && want > 0:
		return 0, fmt.Errorf("data directory: %w", err)
	case free < want/reserveShare:
		return free, fmt.Errorf("data directory: %w: %d MiB are free, %d MiB are wanted", ErrNoSpace, free/mib,
			want/reserveShare/mib)
	case free < want:
		return free, fmt.Errorf("data directory: %w: %d MiB, %d MiB are wanted", errLowSpace, free/mib, want/mib)
	}
	return free, nil
}

// probeDisk writes and syncs a small file. Without it, a leader that has no traffic notices a lost disk only at its
// next block.
func probeDisk(disk blockstore.FS, dir string) error {
	return blockstore.WriteFile(disk, filepath.Join(dir, probeFile),
		"this file shows that the directory takes writes\n")
}
