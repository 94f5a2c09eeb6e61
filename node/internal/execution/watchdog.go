package execution

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/health"
)

const (
	// watchdogInterval is how often the leader's watchdog checks the application's progress while a block is being
	// built.
	watchdogInterval = 100 * time.Millisecond
	// hangTimeout is the CPU time after which a message handler is considered hung; see watchdog.isHung. A migration
	// step is allowed migrationTicks intervals of watchdogInterval instead.
	hangTimeout    = 2 * time.Second
	migrationTicks = 600
	// restartAfter is how long the leader keeps running after it has detected a hung handler, so that the rejection
	// can reach the client before the restart.
	restartAfter = 500 * time.Millisecond
)

// errHandlerHung is returned by build when an application handler hangs. The next build skips the offending
// transaction.
var errHandlerHung = errors.New("application handler hung")

// buildResult is the result of [statemachine.Executor.Build].
type buildResult struct {
	block   *block.Block
	next    *statemachine.State
	results []statemachine.TxResult
	err     error
}

// watchdog monitors the building of one block to detect application handlers that hang.
type watchdog struct {
	statemachine.BuildMonitor
	supervisor Supervisor
	slot       int // supervisor slot of the current work; used only by the building goroutine
	current    atomic.Pointer[runningWork]
}

// runningWork is the transaction that the application is executing.
type runningWork struct {
	*statemachine.RunningTx
	group atomic.Pointer[block.Hash] // the order group of the running message; nil without an idempotency key
}

func describeRunningTx(w *statemachine.RunningTx) string {
	if w.Type == "" {
		return "a step of the migration"
	}
	return "a message of type " + w.Type
}

// onExecute records which work the application is running, and informs the supervisor. It implements
// [statemachine.BuildMonitor.OnExecute].
func (w *watchdog) onExecute(tx *statemachine.RunningTx) {
	var work *runningWork
	if tx != nil {
		work = &runningWork{RunningTx: tx}
	}
	if w.current.Swap(work) != nil {
		w.supervisor.End(w.slot)
	}
	if work != nil {
		w.slot = w.supervisor.Begin(work.PoisonID, describeRunningTx(tx), rankNew)
	}
}

// onGroup implements [statemachine.BuildMonitor.OnGroup].
func (w *watchdog) onGroup(id block.Hash) {
	w.current.Load().group.Store(&id)
	w.supervisor.SetGroup(w.slot, id, false)
}

// isHung reports whether the handler for work is hung.
//
// Wall-clock time would give false alarms on a CPU-starved machine, and the handler's own CPU time would miss a
// handler that sleeps or blocks. Instead, this goroutine spins in competition with the handler: once it has used
// hangTimeout of CPU time, the handler could have used as much. Time that the handler spends accessing the state is not
// counted, because it may be waiting for the disk.
func (w *watchdog) isHung(work *runningWork) bool {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var used time.Duration
	for last := threadCPUTime(); w.current.Load() == work && w.Context.Err() == nil; {
		now := threadCPUTime()
		if w.InApp.Load() {
			used += now - last
		}
		if last = now; used >= hangTimeout {
			return true
		}
	}
	return false
}

// threadCPUTime returns the CPU time of the calling thread.
func threadCPUTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // cannot fail: all supported systems have this clock
	return time.Duration(t.Nano())
}

// build runs [statemachine.Executor.Build], with a watchdog if the node has a supervisor. It returns errHandlerHung if
// a handler hangs or ctx is canceled (internals/execution.md A3).
func (e *Engine) build(
	ctx context.Context, parent *statemachine.State, spec statemachine.BuildSpec, txs []*statemachine.Tx,
) (*block.Block, *statemachine.State, []statemachine.TxResult, error) {
	if e.cfg.Supervisor == nil {
		return e.cfg.Executor.Build(parent, spec, txs)
	}
	ctx, abandon := context.WithCancel(ctx)
	defer abandon()
	w := &watchdog{supervisor: e.cfg.Supervisor}
	w.Context = ctx
	w.OnExecute, w.OnGroup = w.onExecute, w.onGroup
	spec.Watch = &w.BuildMonitor
	done := make(chan buildResult, 1)
	go func() {
		var r buildResult
		r.block, r.next, r.results, r.err = e.cfg.Executor.Build(parent, spec, txs)
		w.onExecute(nil)
		done <- r
	}()
	tick := time.NewTicker(watchdogInterval)
	defer tick.Stop()
	var last *runningWork
	for ticks := 0; ; {
		select {
		case r := <-done:
			if r.err != nil && ctx.Err() != nil {
				r.err = errHandlerHung
			}
			return r.block, r.next, r.results, r.err
		case <-tick.C:
		}
		if w.InApp.Load() {
			ticks++
		}
		switch work := w.current.Load(); {
		// Returning is safe although the store is about to close: the handler is aborted before its next read.
		case ctx.Err() != nil && w.InApp.Load():
			return nil, nil, nil, errHandlerHung
		case work != last || work == nil:
			last = work
			ticks = 0
		case work.Type == "" && ticks >= migrationTicks, work.Type != "" && w.isHung(work):
			e.abandonHungBuild(work, done)
			return nil, nil, nil, errHandlerHung
		}
	}
}

// abandonHungBuild marks hung work as poison. Go cannot kill the goroutine that runs it, so the node restarts after
// restartAfter unless the build has finished by then.
func (e *Engine) abandonHungBuild(work *runningWork, done <-chan buildResult) {
	name := describeRunningTx(work.RunningTx)
	reason := "the application hung while executing " + name
	if work.Type != "" {
		reason += " (the limit is " + hangTimeout.String() + " of CPU time)"
	}
	e.poison.add(work.PoisonID, reason)
	group := *cmp.Or(work.group.Load(), &block.Hash{})
	if e.cfg.Supervisor.ReportHang(work.PoisonID, group, name) {
		e.poison.put(group, poisonEntry{reason: reason, work: name})
	}
	e.cfg.Monitor.Note(name, health.NewProblem(api.ReasonHandler, "the application hung while executing %s", name),
		ProblemTTL)
	e.cfg.Logger.Error().Stringer("tx", work.Tx).Str("stack", statemachine.AppStacks()).
		Msgf("the application hung while executing %s; skipping the message and restarting this node", name)
	time.AfterFunc(restartAfter, func() {
		if len(done) == 0 {
			e.cfg.Supervisor.Restart()
		}
	})
}
