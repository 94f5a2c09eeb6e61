// Package fsynctest lets a test check the order of its own writes, fsyncs and renames, by running it under strace.
// Killing a process cannot reveal a missing fsync, because the page cache survives.
//
// Use it for code that calls package os directly. Test code that accepts a file system with one that loses unsynced
// data instead.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package fsynctest

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// logVariable is the environment variable that gives the traced process the path of strace's output.
const logVariable = "FSYNCTEST_LOG"

// Trace reads the successful system calls of this process and its children.
type Trace struct {
	t   *testing.T
	log *os.File
}

// Run repeats the top-level test t in a new process under strace, and calls test only in that process. If strace is
// unavailable, Run skips t, unless CI is set to true.
func Run(t *testing.T, test func(*Trace)) {
	t.Helper()
	if path := os.Getenv(logVariable); path != "" {
		log, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close() //nolint:errcheck // only read from
		test(&Trace{t, log})
		return
	}
	if err := exec.CommandContext(t.Context(), "strace", "true").Run(); err != nil && os.Getenv("CI") != "true" {
		t.Skipf("needs strace: %v", err)
	}
	temp, err := filepath.EvalSymlinks(os.TempDir()) // strace prints the real paths of open files
	if err != nil {
		t.Fatal(err)
	}
	log := filepath.Join(t.TempDir(), "strace.log")
	cmd := exec.CommandContext(t.Context(), "strace", "--follow-forks", "--seccomp-bpf", "--successful-only",
		"--decode-fds=path", "--string-limit=0", "--signal=none", "--trace=write,fsync,/^rename,/^mkdir",
		"--output="+log, os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(cmd.Environ(), logVariable+"="+log, "TMPDIR="+temp)
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("the test did not pass under strace (%v):\n%s", err, out)
	}
}

// systemCall matches the name and the last absolute path of a call in strace's output.
var systemCall = regexp.MustCompile(`(?m)^\d+ +(write|fsync|rename|mkdir).*["<](/[^">\n]*)`)

// Expect fails the test unless action makes the wanted calls in the given order. Other calls may occur in between.
//
// Each call is a pattern for [filepath.Match], such as "fsync *.tmp". It consists of "write", "fsync", "rename" or
// "mkdir", and a path relative to dir. For a rename, this is the new path.
func (tr *Trace) Expect(dir string, action func(), want ...string) {
	tr.t.Helper()
	tr.readCalls(dir) // discard the earlier calls
	action()
	calls := tr.readCalls(dir)
	missing := want
	for _, call := range calls {
		if len(missing) == 0 {
			break
		}
		if ok, _ := filepath.Match(missing[0], call); ok { // an invalid pattern is reported as missing
			missing = missing[1:]
		}
	}
	if len(missing) > 0 {
		tr.t.Fatalf("%q is missing or out of order:\ngot  %q\nwant %q", missing[0], calls, want)
	}
}

// readCalls returns the calls inside dir since the previous read. It need not wait for them, because strace logs each
// call before it lets the caller continue.
func (tr *Trace) readCalls(dir string) (calls []string) {
	tr.t.Helper()
	text, err := io.ReadAll(tr.log)
	if err != nil {
		tr.t.Fatal(err)
	}
	for _, match := range systemCall.FindAllStringSubmatch(string(text), -1) {
		if path, err := filepath.Rel(dir, match[2]); err == nil && filepath.IsLocal(path) {
			calls = append(calls, match[1]+" "+path)
		}
	}
	return calls
}
