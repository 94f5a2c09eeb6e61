// Package launch runs clusters of processes for the demo, the benchmarks and the chaos runs. A [Cluster] has the files
// and records unexpected exits, a [Node] starts and ends one node, and a [Watcher] polls their status. A [Launcher]
// starts any other child.
//
// On Linux no child outlives the program that started it, not even when that program is killed.
package launch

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

// Launcher starts processes from one thread. Linux ends a child with the thread that started it, and Go ends threads at
// any time.
type Launcher struct{ thread thread }

// thread is the [Host] of this program.
type thread chan func()

func (t thread) Start(cmd *exec.Cmd) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setpgid = !cmd.SysProcAttr.Setsid // a new session has a new group
	endWithParent(cmd.SysProcAttr)
	started := make(chan error, 1)
	t <- func() { started <- cmd.Start() }
	return <-started
}

// New returns a Launcher. Close ends its thread.
func New() *Launcher {
	l := &Launcher{thread: make(thread)}
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with this goroutine
		for f := range l.thread {
			f()
		}
	}()
	return l
}

// Close ends the thread, and with it all children that still run.
func (l *Launcher) Close() { close(l.thread) }

// Start starts cmd in a process group of its own, or in a session of its own if cmd.SysProcAttr asks for one. onExit
// may be nil. It is called in a goroutine of its own, before Ended is closed.
func (l *Launcher) Start(cmd *exec.Cmd, onExit func(*Process)) (*Process, error) {
	return start(l.thread, cmd, onExit)
}

func start(h Host, cmd *exec.Cmd, onExit func(*Process)) (*Process, error) {
	if err := h.Start(cmd); err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	p := &Process{cmd: cmd, ended: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		if onExit != nil {
			onExit(p)
		}
		close(p.ended)
	}()
	return p, nil
}

// StartLogged is Start with stdout and stderr appended to a file.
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

// Process is a started process. Its methods may be called by any goroutine.
type Process struct {
	cmd      *exec.Cmd
	expected atomic.Bool
	ended    chan struct{}
	err      error // valid once ended is closed, and in onExit
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended returns a channel that is closed when the process has ended.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Err returns the error of the exit, nil for exit status 0. It may be called in onExit and once Ended is closed.
func (p *Process) Err() error { return p.err }

// Running reports whether the process has not ended yet.
func (p *Process) Running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// Expect marks the end of the process as expected. Kill and Terminate do so, too.
func (p *Process) Expect() { p.expected.Store(true) }

// Expected reports whether Expect was called.
func (p *Process) Expected() bool { return p.expected.Load() }

// Kill ends the process and its process group with SIGKILL, and returns when the process has ended. If this program
// adopts orphans, as the first process of a PID namespace does, Kill also waits for the rest of the group. A killed
// worker keeps its ports until it has ended, which can be after its supervisor.
func (p *Process) Kill() {
	p.Expect()
	p.signalGroup(syscall.SIGKILL)
	<-p.ended
	for {
		if _, err := syscall.Wait4(-p.PID(), nil, 0, nil); err != nil && !errors.Is(err, syscall.EINTR) {
			return // no child is left in the group
		}
	}
}

// signalGroup sends a signal to the process group. The only possible error is that its processes have ended.
func (p *Process) signalGroup(sig syscall.Signal) { _ = syscall.Kill(-p.PID(), sig) }

// Terminate asks the process to end with SIGTERM. It returns how long that took, and the error of the exit. A process
// that takes longer than patience is killed.
func (p *Process) Terminate(ctx context.Context, patience time.Duration) (time.Duration, error) {
	start := time.Now()
	p.Expect()
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case <-p.ended:
		return time.Since(start), p.err
	case <-ctx.Done():
		p.Kill()
		return time.Since(start), fmt.Errorf("process %d did not end within %v of SIGTERM: %w", p.PID(), patience,
			ctx.Err())
	}
}

// tailBytes is how much of the end of a log Tail reads.
const tailBytes = 4096

// Tail returns the last lines of a log file, or the error of reading it.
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
