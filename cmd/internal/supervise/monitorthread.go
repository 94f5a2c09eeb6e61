package supervise

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"
)

// The Go runtime has a monitor thread, which sleeps while the process is idle. A node is idle many times in each
// transaction, and each system call after that wakes the thread. With schedtrace the thread sleeps for fixed times
// instead. That saves a tenth of the latency and of the CPU time of a transaction, and a third of the CPU time of an
// idle node (scripts/PERFORMANCE.md).
//
// The setting prints a line at the start of a process, if the machine has been up for longer than the period, and then
// once a period. The period is the longest possible one, 24 days. The first line is not passed on, see earlyStderr.
// After a crash the runtime also prints the state of its threads, before the cause.
const (
	monitorSetting = "schedtrace=2147483647"
	monitorOutput  = "SCHED "
	// stderrVariable is the environment variable with the descriptor of the worker's stderr.
	stderrVariable = "BATON_WORKER_STDERR"
	workerStderr   = sharedMemory + 1
)

// setMonitorThread changes a command that was not started yet. started must be called after its start.
func setMonitorThread(cmd *exec.Cmd) (started func(), err error) {
	stderr, ok := cmd.Stderr.(*os.File)
	if !ok { // the worker has no stderr of its own, so the runtime's lines could not be kept out
		return func() {}, nil
	}
	early, err := earlyStderr(stderr)
	if err != nil {
		return nil, err
	}
	cmd.Stderr = early
	cmd.Env = workerEnv(cmd.Env)
	cmd.ExtraFiles = append(cmd.ExtraFiles, stderr)
	return func() { _ = early.Close() }, nil
}

// workerEnv adds the setting to an environment, unless the user has set schedtrace.
func workerEnv(env []string) []string {
	setting := monitorSetting
	for _, v := range env {
		if old, ok := strings.CutPrefix(v, "GODEBUG="); ok && old != "" {
			setting = old
			if !strings.Contains(old, "schedtrace=") {
				setting += "," + monitorSetting
			}
		}
	}
	return append(env, "GODEBUG="+setting, fmt.Sprintf("%s=%d", stderrVariable, workerStderr))
}

// earlyStderr returns the stderr that a worker has until it calls Attach. Everything but the line of the runtime goes
// on to out.
func earlyStderr(out io.Writer) (*os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("pipe: %w", err)
	}
	go func() {
		defer r.Close() //nolint:errcheck // only read from
		lines := bufio.NewReader(r)
		for {
			line, err := lines.ReadString('\n')
			if !strings.HasPrefix(line, monitorOutput) {
				_, _ = io.WriteString(out, line)
			}
			if err != nil {
				return
			}
		}
	}()
	return w, nil
}

// takeStderr replaces the early stderr of this worker by the real one.
func takeStderr() error {
	if os.Getenv(stderrVariable) != fmt.Sprint(workerStderr) {
		return nil // the supervisor is another version of the program
	}
	if err := unix.Dup2(workerStderr, 2); err != nil {
		return fmt.Errorf("take over stderr: %w", err)
	}
	return unix.Close(workerStderr)
}
