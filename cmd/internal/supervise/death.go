package supervise

import (
	"bytes"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"github.com/baton-ha/baton/cmd/internal/terminal"
)

// death describes the exit of a worker that it has not announced. It contains no pointer, because two processes share
// it.
type death struct {
	timeMs int64 // 0 for none
	killed bool
	length uint8 // of cause
	cause  [200]byte
}

// Death describes how the worker before this one has ended.
type Death struct {
	Time time.Time
	// Cause is the first line of its panic, or else its exit status or signal.
	Cause string
	// Killed means that a signal has ended it: that of an operator, or of a kernel that is out of memory.
	Killed bool
}

// LastDeath returns the death of the worker before this one. It returns false for the first worker, and if the one
// before has announced its exit.
func (p *Parent) LastDeath() (Death, bool) {
	if p.poison == nil || p.poison.death.timeMs == 0 {
		return Death{}, false
	}
	d := &p.poison.death
	cause := strings.ToValidUTF8(string(d.cause[:d.length]), "") // it may be cut in a character
	return Death{Time: time.UnixMilli(d.timeMs), Cause: terminal.Printable(cause), Killed: d.killed}, true
}

// reportCrashes has the Go runtime write a copy of a panic to the file that the supervisor reads afterwards.
func reportCrashes() error {
	f := os.NewFile(crashOutput, "crash output")
	defer f.Close() //nolint:errcheck // the runtime has its own descriptor
	if err := debug.SetCrashOutput(f, debug.CrashOptions{}); err != nil {
		return fmt.Errorf("crash output for the supervisor: %w", err)
	}
	return nil
}

// newDeath describes the exit of a worker. crash has the output of its runtime, which may be empty.
func newDeath(end *exitStatus, crash *os.File) death {
	d := death{timeMs: time.Now().UnixMilli()}
	output := make([]byte, len(d.cause))
	n, _ := crash.ReadAt(output, 0) // a shorter output ends with an error
	line, _, _ := bytes.Cut(bytes.TrimSpace(output[:n]), []byte("\n"))
	cause := string(line)
	switch {
	case cause == "": // with GOTRACEBACK=crash a panic ends with a signal, too
		_, d.killed = end.signal()
		cause = end.state.String()
	case strings.HasPrefix(cause, "goroutine "), strings.HasPrefix(cause, "runtime stack:"):
		// The runtime prints the first line of a fatal error before it begins the copy.
		cause = "a fatal error of the Go runtime, such as concurrent map writes, a stack overflow or no memory"
	}
	d.length = uint8(copy(d.cause[:], cause))
	return d
}
