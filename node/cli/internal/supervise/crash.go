package supervise

import (
	"bytes"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/cli/terminal"
)

// crashRecord describes an unannounced exit of a worker. It lives in shared memory, so it must not contain pointers.
type crashRecord struct {
	timeMs int64 // 0 if no worker has died
	killed bool
	length uint8 // bytes used in cause
	cause  [200]byte
}

// Crash describes how the previous worker died.
type Crash struct {
	Time time.Time
	// Cause is the first line of the panic output if there is any, and otherwise the exit status or signal.
	Cause string
	// Killed is true if the worker was terminated by a signal, for example from an operator or the kernel's OOM
	// killer.
	Killed bool
}

// LastCrash returns how the previous worker died. It returns false if this is the first worker, or if the previous
// worker announced its exit.
func (p *Parent) LastCrash() (Crash, bool) {
	if p.poison == nil || p.poison.crash.timeMs == 0 {
		return Crash{}, false
	}
	d := &p.poison.crash
	cause := strings.ToValidUTF8(string(d.cause[:d.length]), "") // truncation may have split a UTF-8 sequence
	return Crash{Time: time.UnixMilli(d.timeMs), Cause: terminal.Sanitize(cause), Killed: d.killed}, true
}

// captureCrashOutput makes the Go runtime copy the output of a panic to a file that the supervisor reads after the
// crash.
func captureCrashOutput() error {
	f := os.NewFile(crashOutputFD, "crash output")
	defer f.Close() //nolint:errcheck // the runtime has its own descriptor
	if err := debug.SetCrashOutput(f, debug.CrashOptions{}); err != nil {
		return fmt.Errorf("set up crash output for the supervisor: %w", err)
	}
	return nil
}

// newCrashRecord describes how a worker exited. crash contains the Go runtime's crash output, which may be empty.
func newCrashRecord(end *exitStatus, crash *os.File) crashRecord {
	d := crashRecord{timeMs: time.Now().UnixMilli()}
	output := make([]byte, len(d.cause))
	n, _ := crash.ReadAt(output, 0) // a short read returns io.EOF
	line, _, _ := bytes.Cut(bytes.TrimSpace(output[:n]), []byte("\n"))
	cause := string(line)
	switch {
	case cause == "": // only without crash output, because with GOTRACEBACK=crash a panic also ends in a signal
		_, d.killed = end.signal()
		cause = end.state.String()
	case strings.HasPrefix(cause, "goroutine "), strings.HasPrefix(cause, "runtime stack:"):
		// For a fatal error, the runtime prints the first line before it starts copying to the crash file, so the
		// exact cause is unavailable.
		cause = "a fatal error of the Go runtime, such as concurrent map writes, a stack overflow or " +
			"running out of memory"
	}
	d.length = uint8(copy(d.cause[:], cause))
	return d
}
