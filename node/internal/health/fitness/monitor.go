// Package fitness decides whether a node is fit to lead, from its disk, its clock, its keys, its speed and the
// application's health check. On a replica, it only checks the disk.
package fitness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	healthInterval  = 500 * time.Millisecond
	healthTimeout   = 2 * time.Second // a check that takes longer has failed
	lateCheckWindow = time.Minute     // how long a late check has to meet a stricter limit; see asyncCheck.evaluate
	probeInterval   = 5 * time.Second
	probeFile       = "write.probe"
	metaFreeBytes   = 1 << 20 // enough to rewrite the files in meta_dir
)

var (
	errLowSpace = errors.New("low on free space")
	errNoCode   = errors.New("this binary lacks the code for the next block")
)

// ErrNoSpace means that the free disk space has dropped below [Config.ReserveBytes].
var ErrNoSpace = errors.New("free space is below the reserve")

// Config contains the settings and dependencies of a Monitor.
type Config struct {
	// DataDir is the directory whose disk must accept writes.
	DataDir string
	// MetaDir is a directory whose disk should not be full, although the node can lead without it. It may be empty.
	MetaDir string
	// Disk is the file system that contains DataDir.
	Disk blockstore.FS
	// Store checks the database files in DataDir (see [blockstore.Store.Check]). Nil disables the check.
	Store interface{ Check() error }
	// FreeBytes is the minimum free space that the disk should have. Zero disables the check.
	FreeBytes uint64
	// ReserveBytes is the free space below which the disk counts as full (PROTOCOL R24).
	ReserveBytes uint64
	// Code checks whether this binary can execute the next block. Nil disables the check.
	Code interface{ CheckAppVersion() error }
	// Clock checks the wall clock (see cluster.ClockMonitor). Nil disables the check.
	Clock interface{ Check() error }
	// Keys checks that the processor key is available (see membership.KeyRotation). Nil disables the check.
	Keys interface{ Check() error }
	// App is the application's own health check. It may be nil.
	App func(ctx context.Context) error
	// Latency checks whether this node is slower than the other voters (see cluster.LatencyMonitor). Nil disables the
	// check.
	Latency interface {
		SlowStatus() (reason string, yields bool)
		IsDistant() bool
	}
	// LeadLast makes this node lead only while no other healthy node can.
	LeadLast bool
	// Space receives the result of each check of the free space. If it is nil, the Monitor creates its own.
	Space *Space
}

// Election is the part of driver.Node that a Monitor needs.
type Election interface {
	SetFitness(f core.Fitness) bool
	AwaitLoop(ctx context.Context) error
}

// Monitor periodically checks whether this node is fit to lead. It reports the result to the election, which moves
// leadership to a healthy node if there is one. Write errors in the store are not handled here, because they stop the
// node (PROTOCOL R24).
type Monitor struct {
	*Space
	cfg         Config
	election    Election
	wake        chan struct{} // requests an immediate check
	stopping    atomic.Bool   // this node must not be elected again, even if all checks pass
	free        atomic.Uint64
	syncLatency atomic.Int64 // a time.Duration; see SyncLatency
	impaired    atomic.Bool  // a check other than the speed check has failed
	unfitReason atomic.Pointer[string]

	mu       sync.Mutex
	reported core.Fitness // the fitness last reported to the election
	problems []api.Problem
}

// NewMonitor returns a Monitor that reports to election, which is nil on a replica.
func NewMonitor(cfg Config, election Election) *Monitor {
	return &Monitor{Space: cmp.Or(cfg.Space, &Space{}), cfg: cfg, election: election, wake: make(chan struct{}, 1)}
}

// CheckNow starts a check immediately, because something has changed.
func (h *Monitor) CheckNow() {
	wait.Wake(h.wake)
}

// Problems returns the problems found by the latest disk, store, application and speed checks. The caller must not
// modify the slice.
func (h *Monitor) Problems() []api.Problem {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.problems
}

// Impaired reports whether this node should not lead for a reason other than being slow.
func (h *Monitor) Impaired() bool { return h.impaired.Load() || h.Stopping() }

// UnfitReason returns the reason why this node avoids being the leader, or "" if it is fit to lead. It never blocks.
func (h *Monitor) UnfitReason() string {
	if h.Stopping() {
		return "the node is shutting down"
	}
	return *cmp.Or(h.unfitReason.Load(), new(""))
}

// Stopping reports whether RefuseLeadership was called.
func (h *Monitor) Stopping() bool { return h.stopping.Load() }

// Run runs all checks periodically until ctx is canceled.
func (h *Monitor) Run(ctx context.Context) {
	var latest [3]time.Duration // needs no lock, because the test writes never overlap
	disk := asyncCheck{interval: probeInterval, fn: func(context.Context) error {
		started := time.Now()
		err := probeDisk(h.cfg.Disk, h.cfg.DataDir)
		latest = [3]time.Duration{latest[1], latest[2], time.Since(started)}
		h.syncLatency.Store(int64(slices.Sorted(slices.Values(latest[:]))[1]))
		return err
	}}
	store := asyncCheck{interval: probeInterval}
	if h.cfg.Store != nil {
		store.fn = func(context.Context) error { return h.cfg.Store.Check() }
	}
	app := asyncCheck{fn: h.cfg.App}
	defer store.finish()
	defer app.finish()
	defer disk.finish()
	for range wait.Ticks(ctx, healthInterval, h.wake) {
		free, space := checkFreeSpace(h.cfg.Disk, h.cfg.DataDir, h.cfg.FreeBytes, h.cfg.ReserveBytes)
		h.free.Store(free)
		var code, clock, keys error
		if h.cfg.Keys != nil {
			keys = h.cfg.Keys.Check()
		}
		if h.cfg.Clock != nil {
			clock = h.cfg.Clock.Check()
		}
		if h.cfg.Code != nil {
			if err := h.cfg.Code.CheckAppVersion(); err != nil {
				code = fmt.Errorf("%w: %w", errNoCode, err)
			}
		}
		writes := disk.poll(ctx)
		if writes != nil {
			writes = fmt.Errorf("test write to the data directory failed: %w", writes)
		}
		h.setResults(errors.Join(space, writes), store.poll(ctx), app.poll(ctx), errors.Join(code, clock, keys))
	}
}

// preventsBlockBuilding reports whether err, the result of the health checks, would prevent a leader from building any
// block for clients. In elections, such a node ranks below every node that is merely unfit (PROTOCOL R24).
func preventsBlockBuilding(err error) bool {
	return errors.Is(err, ErrNoSpace) || errors.Is(err, errNoCode) || errors.Is(err, keyring.ErrKeyMissing)
}

// RefuseLeadership prevents a node that is shutting down from being elected, since the cluster would immediately lose
// its leader again. It returns once the election has processed the change, or when ctx is done. The node continues to
// vote and to acknowledge blocks, and a leader that no other node can replace keeps leading.
func (h *Monitor) RefuseLeadership(ctx context.Context) {
	h.stopping.Store(true)
	h.reportFitness(core.Leaving)
	_ = h.election.AwaitLoop(ctx) // on error, the election has stopped or ctx is done
}

// setResults stores the results of all checks and reports the node's fitness to the election. The error in other
// affects the fitness but is not listed in Problems, because other components report it.
func (h *Monitor) setResults(disk, store, app, other error) {
	var problems []api.Problem
	if disk != nil {
		problems = append(problems, problemFromError(disk, api.ReasonDiskFailing))
	} else if h.metaDiskFull() {
		p := health.NewProblem(api.ReasonDiskLow, "the disk that holds meta_dir %s is full", h.cfg.MetaDir)
		p.Next = "Free space on that disk. Until then, the node cannot save new keys or its cluster history."
		problems = append(problems, p)
	}
	if store != nil {
		problems = append(problems, storeProblem(store))
	}
	if app != nil {
		problems = append(problems, problemFromError(app, api.ReasonApplication))
	}
	slow, yields := "", false
	if h.cfg.Latency != nil {
		slow, yields = h.cfg.Latency.SlowStatus()
	}
	if slow != "" && !h.cfg.Latency.IsDistant() {
		problems = append(problems, health.NewProblem(api.ReasonSlow, "%s", slow))
	}
	err, fitness, reason := errors.Join(disk, store, app, other), core.Fit, ""
	switch {
	case preventsBlockBuilding(err):
		fitness, reason = core.Unable, oneLine(err)
	case err != nil:
		fitness, reason = core.Unfit, oneLine(err)
	case yields:
		fitness, reason = core.Unfit, cmp.Or(slow, "the node appears to be slow")
	case h.cfg.LeadLast:
		fitness, reason = core.LastResort, `the config sets "lead": "last"`
	}
	h.noSpace.Store(errors.Is(err, ErrNoSpace))
	h.impaired.Store(err != nil)
	h.unfitReason.Store(&reason)
	h.mu.Lock()
	h.problems = problems
	h.mu.Unlock()
	h.reportFitness(fitness)
}

// problemFromError converts the error from a check into a health problem. It uses the given reason unless the error is
// about free disk space.
func problemFromError(err error, reason api.Reason) api.Problem {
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

// storeProblem converts an error from the store check into a health problem, with advice for the operator.
func storeProblem(err error) api.Problem {
	p := problemFromError(err, api.ReasonCorrupt)
	if corruption, ok := errors.AsType[*blockstore.CorruptionError](err); ok {
		p.Text = corruption.Err.Error() + ", so the store cannot compact its files"
		p.Next = "Check the disk, and replace the data directory with `baton reinit`. In a single-node cluster, " +
			"restore from the backup and the old data directory instead. See operating/corruption.md."
	} else if errors.Is(err, blockstore.ErrFilesLost) {
		p.Text += ". Never stop two affected nodes at the same time, because each loses its chain when it stops"
		p.Next = "If the data volume is not mounted or was mounted late, mount it and restart the node. Otherwise, " +
			"save the chain with `baton block export` before you stop the node. See operating/corruption.md."
	} else {
		p = problemFromError(err, api.ReasonDiskFailing)
	}
	return p
}

// reportFitness passes f to the election if it differs from the fitness that was last reported.
func (h *Monitor) reportFitness(f core.Fitness) {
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

// asyncCheck runs a health check in the background, because the check may hang forever. At most one call runs at a
// time.
type asyncCheck struct {
	interval time.Duration
	fn       func(ctx context.Context) error // a nil fn always passes

	running chan checkResult // nil while no call is running
	started time.Time
	lateAt  time.Time // when a call last exceeded healthTimeout
	last    error
}

type checkResult struct {
	err  error
	took time.Duration
}

// poll starts the check if it is due, and returns its latest result. A call that takes longer than healthTimeout counts
// as a failure, both while it is running and after it has returned.
func (c *asyncCheck) poll(ctx context.Context) error {
	if c.fn == nil {
		return nil
	}
	if c.running == nil && (c.started.IsZero() || time.Since(c.started) >= c.interval) {
		c.running, c.started = make(chan checkResult, 1), time.Now()
		go func(result chan checkResult, started time.Time) {
			ctx, cancel := context.WithTimeout(ctx, healthTimeout)
			defer cancel()
			err := c.fn(ctx)
			result <- checkResult{err, time.Since(started)}
		}(c.running, c.started)
	}
	if c.running == nil {
		return c.last
	}
	select {
	case result := <-c.running:
		c.last = c.evaluate(result)
		c.running = nil
	case <-time.After(healthInterval / 10):
		if d := time.Since(c.started); d > healthTimeout {
			c.last = fmt.Errorf("the health check has not returned after %v", d.Round(time.Second))
		}
	case <-ctx.Done():
	}
	return c.last
}

// evaluate returns the outcome of a call that has returned. Nodes with equally slow disks must not take turns at being
// fit, or they would pass the leadership around. A late success is therefore a failure, and shortly after one, a call
// must meet the limit by a clear margin (PROTOCOL R24).
func (c *asyncCheck) evaluate(r checkResult) error {
	if r.took >= healthTimeout {
		c.lateAt = time.Now()
	}
	if r.err == nil && r.took > healthTimeout/2 && time.Since(c.lateAt) < lateCheckWindow {
		return fmt.Errorf("the health check took %v", r.took.Round(100*time.Millisecond))
	}
	return r.err
}

// finish waits up to healthTimeout for a running check to return. The limit keeps a hung disk from blocking shutdown.
func (c *asyncCheck) finish() {
	if c.running == nil {
		return
	}
	select {
	case <-c.running:
	case <-time.After(healthTimeout):
	}
}

// FreeBytes returns the free space on the data directory's disk, as of the last check.
func (h *Monitor) FreeBytes() uint64 { return h.free.Load() }

// SyncLatency returns the median duration of the last three test writes, each of which is one fsync. They are 5 s
// apart, so a brief stall does not raise it. It returns 0 until two test writes have finished.
func (h *Monitor) SyncLatency() time.Duration { return time.Duration(h.syncLatency.Load()) }

func (h *Monitor) metaDiskFull() bool {
	if h.cfg.MetaDir == "" {
		return false
	}
	usage, err := h.cfg.Disk.GetDiskUsage(h.cfg.MetaDir)
	return err == nil && usage.AvailBytes < metaFreeBytes
}

// checkFreeSpace returns the free space on the disk that contains dir, and an error if it is less than want.
func checkFreeSpace(disk blockstore.FS, dir string, want, reserve uint64) (free uint64, _ error) {
	usage, err := disk.GetDiskUsage(dir)
	const mib = 1 << 20
	switch free = usage.AvailBytes; {
	case err != nil && want > 0:
		return 0, fmt.Errorf("data directory: %w", err)
	case free < reserve:
		return free, fmt.Errorf("data directory: %w: %d MiB free, %d MiB required", ErrNoSpace, free/mib,
			reserve/mib)
	case free < want:
		return free, fmt.Errorf(
			"data directory: %w: %d MiB free, should be at least %d MiB", errLowSpace, free/mib, want/mib)
	}
	return free, nil
}

// probeDisk writes and fsyncs a small file. Without this probe, an idle leader would not notice a failed disk until it
// wrote its next block.
func probeDisk(disk blockstore.FS, dir string) error {
	return blockstore.WriteFile(disk, filepath.Join(dir, probeFile),
		"this file shows that the directory takes writes\n")
}
