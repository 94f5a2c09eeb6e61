package supervise

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/pkg/timerslack"
)

const (
	minBackoff = 100 * time.Millisecond
	maxBackoff = 4 * time.Second // guarantees that a dead worker is restarted within 5 s
	// stableAfter is how long a worker must run for the restart backoff to be reset to minBackoff.
	stableAfter = 30 * time.Second
	// forgetAfter is how long a worker must run before earlier crashes no longer count against any unit of work.
	forgetAfter = 10 * time.Minute
	// finalNoticeTime is how long the supervisor waits for the exit notice to be sent before it exits itself.
	// Sending takes two round trips.
	finalNoticeTime = 100 * time.Millisecond
	// lookupTimeout is how long the exit notice may be delayed by DNS lookups that are still in progress.
	lookupTimeout = 20 * time.Millisecond
	// selfExecutable refers to this process's executable on Linux, even after the file has been replaced or deleted.
	selfExecutable = "/proc/self/exe"
)

// Options configure a supervisor.
type Options struct {
	// Command is the path of this binary, followed by the arguments that make it run as a worker and call Attach.
	Command []string
	// Env is added to the worker's environment.
	Env []string
	// Stdout and Stderr receive the worker's output. If they are of type *os.File, the worker writes to them directly.
	Stdout, Stderr io.Writer
	// Logger returns the logger for the worker's log settings. Nothing is logged before the worker has sent them.
	Logger func(level, format string) zerolog.Logger
	// Reload receives a value whenever the worker should reload its config. It may be nil.
	Reload <-chan os.Signal
	// Notify sends a state to the service manager, in the format of sd_notify.
	Notify func(state string)
}

// Run starts the worker and restarts it whenever it crashes. When the worker exits for good, Run returns its exit
// status. Run returns an error only for its own failures, such as being unable to start a worker, because a worker
// reports its errors itself. When ctx is canceled, Run stops the worker.
func Run(ctx context.Context, opt Options) (status int, err error) {
	s := &supervisor{opt: opt, log: zerolog.Nop()}
	if s.memory, s.poison, err = createSharedMemory(); err != nil {
		return 1, err
	}
	defer s.memory.Close() //nolint:errcheck // nobody reads it any more
	crashes := map[workHash]int{}
	wait := time.Duration(0)
	for {
		started, known := time.Now(), s.poison.count
		clear(s.poison.running[:])
		end, err := s.runWorker(ctx)
		if err != nil {
			return 1, err
		}
		if end.preventsRestart(ctx) {
			end.awaitNotice()
			return end.shellCode(), nil
		}
		if time.Since(started) >= forgetAfter {
			clear(crashes)
		}
		if _, killed := end.signal(); !end.isDeliberate() {
			for _, w := range s.poison.attributeCrash(crashes, !killed) {
				s.log.Error().Hex("hash", w.id[:]).Msgf("the worker died while the application was executing %s; "+
					"this node will refuse to execute it until the service is restarted", &w)
			}
		}
		// no backoff if the next worker will refuse the offending work
		if time.Since(started) >= stableAfter || s.poison.count > known {
			wait = 0
		}
		wait = min(max(2*wait, minBackoff), maxBackoff)
		s.log.Warn().Int("pid", end.pid).Stringer("end", end.state).Dur("after",
			wait).Msg("the worker died: notified the other nodes, restarting the worker")
		select {
		case <-time.After(wait):
		case <-ctx.Done(): // a new worker would be stopped immediately
			end.awaitNotice()
			return 0, nil
		}
	}
}

// StatusRestart is the exit status of a worker that requests a restart.
const StatusRestart = 3

// statusFatal is the exit status of a Go program after a panic or a fatal error.
const statusFatal = 2

type supervisor struct {
	opt    Options
	memory *os.File
	poison *poisonTable
	log    zerolog.Logger // while a worker is running, used only by the goroutine that reads its pipe
}

// exitStatus describes how a worker exited.
type exitStatus struct {
	pid      int
	state    *os.ProcessState
	wasNode  bool            // the worker had created its node
	exiting  bool            // the worker announced its exit
	notified <-chan struct{} // closed when the supervisor has finished sending the exit notice
}

// awaitNotice gives the exit notice time to leave before the supervisor exits.
func (e *exitStatus) awaitNotice() {
	select {
	case <-e.notified:
	case <-time.After(finalNoticeTime):
	}
}

func (e *exitStatus) signal() (syscall.Signal, bool) {
	ws, ok := e.state.Sys().(syscall.WaitStatus)
	return ws.Signal(), ok && ws.Signaled()
}

// isDeliberate reports whether the worker exited deliberately, as opposed to crashing or being killed.
func (e *exitStatus) isDeliberate() bool {
	return e.exiting && e.state.Exited() && e.state.ExitCode() != statusFatal
}

// preventsRestart reports whether the worker should not be restarted: the supervisor is stopping, the worker exited
// deliberately without requesting a restart, or it failed during startup, for example with a config error that would
// only recur.
func (e *exitStatus) preventsRestart(ctx context.Context) bool {
	_, killed := e.signal()
	return ctx.Err() != nil || e.isDeliberate() && e.state.ExitCode() != StatusRestart || !e.wasNode && !killed
}

// shellCode returns the exit status as a shell would report it: 128 plus the signal number for a killed process.
func (e *exitStatus) shellCode() int {
	if sig, ok := e.signal(); ok {
		return 128 + int(sig)
	}
	return e.state.ExitCode()
}

// runWorker runs one worker until it exits.
func (s *supervisor) runWorker(ctx context.Context) (*exitStatus, error) {
	fromWorker, workerOut, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("pipe: %w", err)
	}
	defer fromWorker.Close() //nolint:errcheck // only read from
	workerIn, toWorker, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("pipe: %w", err), workerOut.Close())
	}
	//nolint:errcheck // the end of the pipe is a message too
	defer toWorker.Close()
	crash, err := memoryFile()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("crash output: %w", err), workerOut.Close(), workerIn.Close())
	}
	defer crash.Close() //nolint:errcheck // only read from
	//nolint:noctx // the worker is stopped by a message, so that it can transfer leadership
	cmd := exec.Command(s.opt.Command[0], s.opt.Command[1:]...)
	if _, err := os.Stat(selfExecutable); err == nil {
		cmd.Path = selfExecutable
	}
	cmd.Stdout, cmd.Stderr = s.opt.Stdout, s.opt.Stderr
	cmd.Env = append(cmd.Environ(), s.opt.Env...)
	cmd.ExtraFiles = []*os.File{workerOut, workerIn, s.memory, crash}
	err = startWithTimerSlack(cmd)
	_, _ = workerOut.Close(), workerIn.Close() // the worker has its own copies
	if err != nil {
		return nil, fmt.Errorf("start the worker: %w", err)
	}

	w := &exitNotifier{addrs: map[string]string{}}
	end := &exitStatus{pid: cmd.Process.Pid}
	readerDone := make(chan struct{})
	lookups, endLookups := context.WithCancel(ctx)
	defer endLookups()
	go func() {
		defer close(readerDone)
		err := readMessages(fromWorker, func(m message) {
			if m.Hello != nil {
				end.wasNode = true
				s.log = s.opt.Logger(m.Hello.LogLevel, m.Hello.LogFormat)
				w.notice, w.source = m.Hello.Notice, m.Hello.Source
			}
			end.exiting = end.exiting || m.Exiting
			s.relay(lookups, w, m)
		})
		if err != nil {
			s.log.Error().Err(err).Msg("invalid message from the worker")
			_, _ = io.Copy(io.Discard, fromWorker)
		}
	}()
	exited := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-s.opt.Reload:
				_, _ = io.WriteString(toWorker, reloadLine)
			case <-ctx.Done():
				_, _ = io.WriteString(toWorker, stopLine)
				return
			case <-exited:
				return
			}
		}
	}()

	err = cmd.Wait()
	// A worker that exits early may have sent its exit notice just before, so read the pipe to EOF first. Only a DNS
	// lookup in progress could delay that, and it is canceled after lookupTimeout.
	late := time.AfterFunc(lookupTimeout, endLookups)
	<-readerDone
	late.Stop()
	end.notified = w.publish(context.WithoutCancel(ctx))
	close(exited)
	<-stopped
	if cmd.ProcessState == nil {
		return nil, fmt.Errorf("wait for the worker: %w", err)
	}
	end.state = cmd.ProcessState
	s.poison.crash = crashRecord{}
	if !end.isDeliberate() {
		s.poison.crash = newCrashRecord(end, crash)
	}
	return end, nil
}

// relay applies a message from the worker, or forwards it to the service manager.
func (s *supervisor) relay(ctx context.Context, w *exitNotifier, m message) {
	switch {
	case m.Targets != nil:
		w.setTargets(ctx, m.Targets)
	case m.Level != nil:
		s.log = s.opt.Logger(m.Level.Level, m.Level.Format)
	case m.sdNotifyState() != "":
		s.opt.Notify(m.sdNotifyState())
	}
}

// startWithTimerSlack starts cmd with a raised timer slack, which all of its threads inherit.
func startWithTimerSlack(cmd *exec.Cmd) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	timerslack.Raise()
	return cmd.Start()
}
