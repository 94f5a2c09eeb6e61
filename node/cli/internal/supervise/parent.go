package supervise

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sys/unix"

	"github.com/baton-ha/baton/node/cli/terminal"
)

// Parent reports this process's state to whatever started it: the supervisor if there is one, and otherwise the
// service manager. It is safe for concurrent use.
type Parent struct {
	pid        int
	quit       func()       // terminates the process immediately
	poison     *poisonTable // nil without a supervisor
	slots      chan int     // the free indexes of poison.running
	restarting atomic.Bool
	starting   atomic.Bool

	mu      sync.Mutex
	out     io.Writer          // nil without a supervisor
	stop    context.CancelFunc // cancels the context returned by Context
	targets []string
	in      io.ReadCloser
	reloads chan struct{}
}

// Unsupervised returns the Parent for a process that runs without a supervisor. It reports directly to the service
// manager, if there is one.
func Unsupervised() *Parent { return &Parent{} }

// Attach connects a worker to its supervisor. quit is called if the supervisor exits after it has asked the worker to
// stop.
func Attach(quit func()) (*Parent, error) {
	out, in := os.NewFile(toSupervisorFD, "to supervisor"), os.NewFile(fromSupervisorFD, "from supervisor")
	for _, f := range []*os.File{out, in} {
		if info, err := f.Stat(); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
			return nil, fmt.Errorf("no supervisor: descriptors %d and %d are not pipes to a supervisor", toSupervisorFD,
				fromSupervisorFD)
		}
	}
	// Fix the process name, which Linux has set to "exe" because the worker was started as /proc/self/exe. On other
	// systems the write fails harmlessly.
	_ = os.WriteFile("/proc/self/comm", []byte(filepath.Base(os.Args[0])), 0)
	// Child processes must not inherit the pipes, because the supervisor relies on EOF to see that this process has
	// exited.
	syscall.CloseOnExec(toSupervisorFD)
	syscall.CloseOnExec(fromSupervisorFD)
	poison, err := inheritMemory()
	if err != nil {
		return nil, err
	}
	if poison != nil { // otherwise the supervisor is a different version that passes no crash file
		if err := captureCrashOutput(); err != nil {
			return nil, err
		}
	}
	return &Parent{
		pid: os.Getppid(), quit: quit, poison: poison, slots: freeSlots(poison), out: out, in: in,
		reloads: make(chan struct{}, 1),
	}, nil
}

func freeSlots(c *poisonTable) chan int {
	if c == nil {
		return nil
	}
	slots := make(chan int, len(c.running))
	for i := range c.running {
		slots <- i
	}
	return slots
}

// PID returns the supervisor's process id, or 0 without one.
func (p *Parent) PID() int { return p.pid }

// Context returns a context that is canceled when the supervisor asks the worker to stop, or when the supervisor
// exits.
func (p *Parent) Context(ctx context.Context) context.Context {
	if p.in == nil {
		return ctx
	}
	ctx, stop := context.WithCancel(ctx)
	p.mu.Lock()
	p.stop = stop
	p.mu.Unlock()
	go func() {
		lines := bufio.NewReader(p.in)
		line, err := lines.ReadString('\n')
		for err == nil && line == reloadLine {
			select {
			case p.reloads <- struct{}{}:
			default: // one pending reload is enough
			}
			line, err = lines.ReadString('\n')
		}
		stop()
		if err == nil {
			_, _ = io.Copy(io.Discard, p.in)
			p.quit()
		}
	}()
	return ctx
}

// Reloads returns a channel that receives a value whenever the supervisor requests a config reload. It delivers
// nothing until Context has been called, or if there is no supervisor.
func (p *Parent) Reloads() <-chan struct{} { return p.reloads }

// NotifyReloading reports that the node has started to reload its config. Call Ready when the reload is complete.
func (p *Parent) NotifyReloading() error {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return fmt.Errorf("monotonic clock: %w", err)
	}
	return p.send(message{Reloading: now.Nano() / 1000})
}

// SetLogLevel sends new log settings to the supervisor, which applies them to its own log.
func (p *Parent) SetLogLevel(level, format string) error {
	return p.send(message{Level: &Level{Level: level, Format: format}})
}

// SendHello reports that the node was created. An error means that the supervisor is
// gone.
func (p *Parent) SendHello(h Hello) error { return p.send(message{Hello: &h}) }

// SetNoticeTargets tells the supervisor where to send the exit notice. It does nothing if the addresses have not
// changed.
func (p *Parent) SetNoticeTargets(addrs []string) error {
	p.mu.Lock()
	same := p.targets != nil && slices.Equal(p.targets, addrs)
	p.targets = slices.Clone(addrs)
	p.mu.Unlock()
	if same || len(addrs) == 0 {
		return nil
	}
	return p.send(message{Targets: addrs})
}

// NotifyReady reports that the node is serving requests.
func (p *Parent) NotifyReady() error {
	p.starting.Store(false)
	return p.send(message{Ready: true})
}

// SetStatus sets the status line that `systemctl status` shows. The text is sanitized, because it may come from other
// machines.
func (p *Parent) SetStatus(text string) error {
	line := strings.ReplaceAll(terminal.Sanitize(text), "\n", " ") // systemd would parse a second line as a command
	return p.send(message{Status: fmt.Sprintf("%.*s", maxStatus, line)})
}

// maxStatus is the maximum number of characters in a status line. systemd ignores messages longer than 4096 bytes.
const maxStatus = 1000

// NotifyStopping reports that the node is transferring leadership and shutting down.
func (p *Parent) NotifyStopping() error { return p.send(message{Stopping: true}) }

// NotifyExiting announces that the worker is about to exit deliberately. The supervisor treats any unannounced exit as
// a crash, because the application may also call os.Exit.
func (p *Parent) NotifyExiting() error {
	p.starting.Store(false)
	return p.send(message{Exiting: true})
}

// startPingInterval is how often a starting worker pings the watchdog.
const startPingInterval = time.Second

// NotifyStarting pings the watchdog until the worker is ready or exits. Opening the data can take arbitrarily long, and
// the service manager allows for that only when it has started the service itself.
func (p *Parent) NotifyStarting() {
	if p.starting.Swap(true) {
		return
	}
	go func() {
		for p.starting.Load() && p.PingWatchdog() == nil {
			time.Sleep(startPingInterval)
		}
	}()
}

// PingWatchdog reports that the node's owner loop is still making progress.
func (p *Parent) PingWatchdog() error { return p.send(message{Heartbeat: true}) }

func (p *Parent) send(m message) error {
	if p.out == nil {
		if state := m.sdNotifyState(); state != "" {
			NotifySystemd(state)
		}
		return nil
	}
	b, err := json.Marshal(m)
	if err != nil {
		return fmt.Errorf("write to the supervisor: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, err := p.out.Write(append(b, '\n')); err != nil {
		return fmt.Errorf("write to the supervisor: %w", err)
	}
	return nil
}

// NotifySystemd sends a state to the service manager, if there is one. It ignores errors.
func NotifySystemd(state string) {
	_, _ = daemon.SdNotify(false, state)
}
