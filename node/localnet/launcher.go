package localnet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// Launcher starts child processes from one dedicated OS thread. Linux sends the parent-death signal when the thread
// that started a child exits, and the Go runtime may terminate other threads at any time.
type Launcher struct{ thread thread }

// thread is the default [Host]. It starts commands on the Launcher's dedicated OS thread.
type thread chan func()

func (t thread) Start(cmd *exec.Cmd) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setpgid = !cmd.SysProcAttr.Setsid // a new session already implies a new process group
	killOnParentExit(cmd.SysProcAttr)
	started := make(chan error, 1)
	t <- func() { started <- cmd.Start() }
	return <-started
}

// NewLauncher returns a Launcher. Call Close to release its thread.
func NewLauncher() *Launcher {
	l := &Launcher{thread: make(thread)}
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with this goroutine
		for f := range l.thread {
			f()
		}
	}()
	return l
}

// Close terminates the Launcher's thread. On Linux, this kills all children that are still running.
func (l *Launcher) Close() { close(l.thread) }

// Start starts cmd in its own process group, or in its own session if cmd.SysProcAttr requests that. If onExit is not
// nil, it is called on a separate goroutine when the process exits, before the Exited channel is closed.
func (l *Launcher) Start(cmd *exec.Cmd, onExit func(*Process)) (*Process, error) {
	return start(l.thread, cmd, onExit)
}

func start(h Host, cmd *exec.Cmd, onExit func(*Process)) (*Process, error) {
	if err := h.Start(cmd); err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	p := &Process{cmd: cmd, exited: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		if onExit != nil {
			onExit(p)
		}
		close(p.exited)
	}()
	return p, nil
}

// StartLogged is like Start, but appends the command's stdout and stderr to a file.
func (l *Launcher) StartLogged(cmd *exec.Cmd, file string, onExit func(*Process)) (*Process, error) {
	return startLogged(l.thread, cmd, file, onExit)
}

func startLogged(h Host, cmd *exec.Cmd, file string, onExit func(*Process)) (*Process, error) {
	log, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close() //nolint:errcheck // the child has its own copy of the descriptor
	cmd.Stdout = log
	cmd.Stderr = log
	return start(h, cmd, onExit)
}

// Process is a child process that has been started. It is safe for concurrent use.
type Process struct {
	cmd      *exec.Cmd
	expected atomic.Bool
	exited   chan struct{}
	err      error // valid once exited is closed, and in onExit
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Exited returns a channel that is closed when the process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Err returns the process's exit error, or nil for exit status 0. It may be called only from onExit or after Exited is
// closed.
func (p *Process) Err() error { return p.err }

// Running reports whether the process is still running.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// ExpectExit marks the process's exit as expected. Kill and Terminate call it automatically.
func (p *Process) ExpectExit() { p.expected.Store(true) }

// ExitExpected reports whether ExpectExit was called.
func (p *Process) ExitExpected() bool { return p.expected.Load() }

// Kill sends SIGKILL to the process group and returns once the process has exited. If the calling process adopts
// orphans, as PID 1 of a namespace does, Kill also waits for the rest of the group. That matters because a killed
// worker holds its ports until it exits, which can be later than its supervisor.
func (p *Process) Kill() {
	p.ExpectExit()
	p.signalGroup(syscall.SIGKILL)
	<-p.exited
	for {
		if _, err := syscall.Wait4(-p.PID(), nil, 0, nil); err != nil && !errors.Is(err, syscall.EINTR) {
			return // no child is left in the group
		}
	}
}

// signalGroup sends a signal to the process group. It ignores the error, which can only mean that all processes in the
// group have exited.
func (p *Process) signalGroup(sig syscall.Signal) { _ = syscall.Kill(-p.PID(), sig) }

// Terminate sends SIGTERM to the process, and returns how long it took to exit along with its exit error. If the
// process is still running after timeout has elapsed, it is killed.
func (p *Process) Terminate(ctx context.Context, timeout time.Duration) (time.Duration, error) {
	start := time.Now()
	p.ExpectExit()
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case <-p.exited:
		return time.Since(start), p.err
	case <-ctx.Done():
		p.Kill()
		return time.Since(start), fmt.Errorf("process %d did not exit within %v of SIGTERM: %w", p.PID(), timeout,
			ctx.Err())
	}
}

// tailBytes is how many bytes Tail reads from the end of a log.
const tailBytes = 4096

// Tail returns the last lines of a log file, or the error message if the file cannot be read.
func Tail(path string, lines int) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close() //nolint:errcheck // only read from
	size, err := f.Seek(0, 2)
	if err != nil {
		return err.Error()
	}
	buf := make([]byte, min(size, tailBytes))
	if _, err := f.ReadAt(buf, size-int64(len(buf))); err != nil {
		return err.Error()
	}
	all := strings.Split(string(bytes.TrimRight(buf, "\n")), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
