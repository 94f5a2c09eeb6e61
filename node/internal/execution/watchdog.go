package execution

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

const (
	// watchEvery is how often the leader looks at the work of the application.
	watchEvery = 100 * time.Millisecond
	// loopAfter is the CPU time in which a handler has to return, see watchdog.loops. A step of a migration has
	// migrationTicks of watchEvery instead.
	loopAfter      = 2 * time.Second
	migrationTicks = 600
	// restartAfter is the time that a leader goes on beside an endless loop, so that its rejection reaches the client.
	restartAfter = 500 * time.Millisecond
)

// errAbandoned is returned by build when the application does not return. The next build leaves that transaction out.
var errAbandoned = errors.New("the application does not return")

// built is the result of [chain.Executor.Build].
type built struct {
	block   *block.Block
	next    *chain.State
	results []chain.TxResult
	err     error
}

// watchdog follows one build.
type watchdog struct {
	chain.Watch
	supervisor Supervisor
	slot       int // of the supervisor; of the goroutine that builds
	current    atomic.Pointer[chain.Work]
}

func workName(w *chain.Work) string {
	if w.Type == "" {
		return "a step of the migration"
	}
	return "a message " + w.Type
}

// executing is [chain.Watch.Executing].
func (w *watchdog) executing(work *chain.Work) {
	if w.current.Swap(work) != nil {
		w.supervisor.End(w.slot)
	}
	if work != nil {
		w.slot = w.supervisor.Begin(work.Tx, workName(work), rankNew)
	}
}

// loops reports whether the handler of the present work does not return. The wall clock cannot show that on a starved
// machine, and the CPU time of the handler not for one that sleeps or waits. So this goroutine competes with the
// handler: while it spins for loopAfter of its own CPU time, the handler can have had as much. The time in which the
// handler accesses the state does not count, because it may wait for the disk.
func (w *watchdog) loops(work *chain.Work) bool {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var used time.Duration
	for last := threadTime(); w.current.Load() == work && w.Context.Err() == nil; {
		now := threadTime()
		if w.InApp.Load() {
			used += now - last
		}
		if last = now; used >= loopAfter {
			return true
		}
	}
	return false
}

// threadTime returns the CPU time of the calling thread.
func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // all supported systems have this clock
	return time.Duration(t.Nano())
}

// build is [chain.Executor.Build] under the supervisor, if there is one. It returns errAbandoned if a handler does not
// return, or when ctx ends (PROTOCOL A3).
func (e *Engine) build(
	ctx context.Context, parent *chain.State, spec chain.BuildSpec, txs []*chain.Tx,
) (*block.Block, *chain.State, []chain.TxResult, error) {
	if e.cfg.Supervisor == nil {
		return e.cfg.Executor.Build(parent, spec, txs)
	}
	ctx, abandon := context.WithCancel(ctx)
	defer abandon()
	w := &watchdog{supervisor: e.cfg.Supervisor}
	w.Context = ctx
	w.Executing = w.executing
	spec.Watch = &w.Watch
	done := make(chan built, 1)
	go func() {
		var r built
		r.block, r.next, r.results, r.err = e.cfg.Executor.Build(parent, spec, txs)
		w.executing(nil)
		done <- r
	}()
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	var last *chain.Work
	for ticks := 0; ; {
		select {
		case r := <-done:
			if r.err != nil && ctx.Err() != nil {
				r.err = errAbandoned
			}
			return r.block, r.next, r.results, r.err
		case <-tick.C:
		}
		if w.InApp.Load() {
			ticks++
		}
		switch work := w.current.Load(); {
		case ctx.Err() != nil && w.InApp.Load(): // the handler ends before it reads the store, which is about to close
			return nil, nil, nil, errAbandoned
		case work != last || work == nil:
			last = work
			ticks = 0
		case work.Type == "" && ticks >= migrationTicks, work.Type != "" && w.loops(work):
			e.abandon(work, done)
			return nil, nil, nil, errAbandoned
		}
	}
}

// abandon makes work poison that has not returned. Go cannot stop its goroutine, so the node restarts, unless the build
// is done by then.
func (e *Engine) abandon(work *chain.Work, done <-chan built) {
	name := workName(work)
	e.poison.add(work.Tx, "the application does not return from "+name)
	e.cfg.Monitor.Note(name, health.NewProblem(api.ReasonHandler, "the application did not return from %s", name),
		TroubleLasts)
	e.cfg.Logger.Error().Stringer("tx", work.Tx).Str("stack", handlerStacks()).
		Msgf("the application does not return from %s: this leader goes on without it, and then restarts", name)
	time.AfterFunc(restartAfter, func() {
		if len(done) == 0 {
			e.cfg.Supervisor.Restart(work.Tx, name)
		}
	})
}

// handlerStacks returns the stacks of the goroutines that are in a handler.
func handlerStacks() string {
	buf := make([]byte, 1<<20)
	var found []string
	for stack := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if strings.Contains(stack, "chain.(*execution).callApp") {
			found = append(found, stack)
		}
	}
	return strings.Join(found, "\n\n")
}
