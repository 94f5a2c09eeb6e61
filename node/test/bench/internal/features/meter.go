package features

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/proc"
)

// Cost is what one operation costs.
type Cost struct {
	CPU       time.Duration
	PeakBytes int64 // the peak resident memory of a command or a starting node; 0 otherwise
}

// A job measures an operation.
type job func() (Cost, error)

// once returns a job that runs j at most once. A job that needs the effect of another job calls it.
func once(j job) job { return sync.OnceValues(j) }

// per divides the CPU time among n items.
func (j job) per(n int) job {
	return func() (Cost, error) {
		c, err := j()
		c.CPU /= time.Duration(n)
		return c, err
	}
}

// after returns a job that first runs prepare, which it does not measure.
func (j job) after(prepare func() error) job {
	return func() (Cost, error) {
		if err := prepare(); err != nil {
			return Cost{}, err
		}
		return j()
	}
}

// run runs the job only for its effect.
func (j job) run() error {
	_, err := j()
	return err
}

// A meter measures the CPU time of this process, of the commands that it runs, and of a set of servers.
type meter struct {
	nodes    []*localnet.Node // these count while they are running
	pids     []int            // other servers
	idle     float64          // the number of cores that each of the nodes uses without load
	duration time.Duration    // how long repeat calls its function
}

// on returns a meter for other nodes of the same kind.
func (m meter) on(nodes ...*localnet.Node) meter {
	m.nodes = nodes
	return m
}

// with returns a meter that also counts the given processes.
func (m meter) with(pids ...int) meter {
	m.pids = slices.Concat(m.pids, pids)
	return m
}

func (m meter) serverTime() time.Duration {
	pids := slices.Clone(m.pids)
	for _, n := range m.nodes {
		if n.Running() {
			pids = append(pids, n.Process().PID())
		}
	}
	return proc.TreeTime(pids...)
}

// calibrate waits until the nodes have finished their background work, and then records their idle CPU use.
func (m *meter) calibrate(ctx context.Context) error {
	const window, quiet = 500 * time.Millisecond, 0.03
	return localnet.Await(ctx, timeout, "idle nodes", func() (bool, error) {
		before, start := m.serverTime(), time.Now()
		err := localnet.Sleep(ctx, window)
		m.idle = float64(m.serverTime()-before) / float64(time.Since(start)) / float64(len(m.nodes))
		return m.idle < quiet, err
	})
}

// single measures one call of f.
func (m meter) single(f func() error) job {
	return func() (Cost, error) {
		servers, own, start := m.serverTime(), proc.OwnTime(), time.Now()
		err := f()
		own = proc.OwnTime() - own
		idle := time.Duration(m.idle * float64(len(m.nodes)) * float64(time.Since(start)))
		return Cost{CPU: own + max(m.serverTime()-servers-idle, 0)}, err
	}
}

// repeat measures the average call of f, after one call to warm up. It passes the number of the call.
func (m meter) repeat(f func(i int) error) job {
	return func() (Cost, error) {
		calls := 0
		c, err := m.single(func() (err error) {
			for start := time.Now(); err == nil && (calls == 0 || time.Since(start) < m.duration); {
				calls++
				err = f(calls)
			}
			return err
		}).after(func() error { return f(0) })()
		c.CPU /= time.Duration(max(calls, 1))
		return c, err
	}
}

// command measures one run of a program.
func (m meter) command(ctx context.Context, args ...string) job {
	return withPeak(m.single, func() (int64, error) { return runCommand(ctx, args...) })
}

// commands measures the average run of a program that can be repeated.
func (m meter) commands(ctx context.Context, args ...string) job {
	repeat := func(f func() error) job { return m.repeat(func(int) error { return f() }) }
	return withPeak(repeat, func() (int64, error) { return runCommand(ctx, args...) })
}

// withPeak measures f, and adds the peak memory that f returns.
func withPeak(measure func(func() error) job, f func() (int64, error)) job {
	return func() (Cost, error) {
		var peak int64
		c, err := measure(func() (err error) {
			peak, err = f()
			return err
		})()
		c.PeakBytes = peak
		return c, err
	}
}

// verdict matches the output of a status or doctor command that has done its work, but exits with a warning.
var verdict = regexp.MustCompile(`^WARNING:|\bfsync\b`)

// runCommand runs a program, and returns its peak memory. It polls that figure, because the one from wait4 includes the
// memory of the process that started the program.
func runCommand(ctx context.Context, args ...string) (peak int64, err error) {
	var output bytes.Buffer
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	exited := make(chan error)
	go func() { exited <- cmd.Wait() }()
	for tick := time.Tick(10 * time.Millisecond); ; {
		select {
		case <-tick:
			latest, _ := proc.PeakMemory(cmd.Process.Pid) // fails once the program has exited
			peak = max(peak, latest)
		case err := <-exited:
			if err == nil || verdict.Match(output.Bytes()) {
				return peak, nil
			}
			return 0, fmt.Errorf("%s %s: %w: %s", args[0], args[1], err, &output)
		}
	}
}

// discard returns only the error of a call.
func discard[T any](_ T, err error) error { return err }
