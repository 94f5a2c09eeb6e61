// Package clitest runs command lines in tests.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package clitest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/internal/datadir"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/internal/transport/admin"
)

// Program is the part of *rootcmd.CLI that tests need.
type Program interface {
	Execute(ctx context.Context, args []string, stdout, stderr io.Writer) int
}

// progressLine matches the lines that a command prints only if it is slow. Run omits them.
var progressLine = regexp.MustCompile(`(?m)^progress: .*\n`)

// problemLine matches an error or a warning that starts with the program's name, but no other remark.
var problemLine = regexp.MustCompile(`(?m)^baton: `)

// Run runs a command of a binary named baton. It fails the test if a successful command reports a problem, or if a
// failing one does not. A verdict from status or doctor counts as success, whatever the exit status.
func Run(t *testing.T, p Program, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = p.Execute(t.Context(), args, &out, &errs)
	stderr = progressLine.ReplaceAllString(errs.String(), "")
	verdict := len(args) > 0 && (args[0] == "status" || args[0] == "doctor") && out.Len() > 0
	if (code == 0 || verdict) == problemLine.MatchString(stderr) {
		t.Errorf("baton %v: status %d with stderr %q", args, code, errs.String())
	}
	return code, out.String(), stderr
}

// MustSucceed runs a command that must succeed, and returns its stdout.
func MustSucceed(t *testing.T, p Program, args ...string) string {
	t.Helper()
	code, stdout, stderr := Run(t, p, args...)
	if code != 0 {
		t.Fatalf("baton %v: status %d, %s", args, code, stderr)
	}
	return stdout
}

// MustRemark runs a command that must succeed, and must print each of remarks to stderr but not to stdout. It returns
// stdout.
func MustRemark(t *testing.T, p Program, args []string, remarks ...string) string {
	t.Helper()
	code, stdout, stderr := Run(t, p, args...)
	if code != 0 {
		t.Fatalf("baton %v: status %d, %s", args, code, stderr)
	}
	MustContain(t, stderr, remarks...)
	for _, remark := range remarks {
		if strings.Contains(stdout, remark) {
			t.Errorf("baton %v: stdout contains the remark %q: %s", args, remark, stdout)
		}
	}
	return stdout
}

// MustFail runs a command that must fail with status 1 and a single error line, and returns that line.
func MustFail(t *testing.T, p Program, args ...string) string {
	t.Helper()
	code, stdout, stderr := Run(t, p, args...)
	if code != 1 {
		t.Errorf("baton %v: status %d, stdout %q", args, code, stdout)
	}
	if strings.Count(stderr, "\n") != 1 || !strings.HasSuffix(stderr, "\n") || !strings.HasPrefix(stderr, "baton: ") {
		t.Errorf("baton %v: stderr is not one line: %q", args, stderr)
	}
	return stderr
}

// MustContain fails the test unless text contains each of wants.
func MustContain(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("%q does not have %q", text, want)
		}
	}
}

// Serve starts an HTTP server that runs until the test ends, and returns its URL.
func Serve(t *testing.T, handler http.HandlerFunc) string {
	t.Helper()
	s := httptest.NewServer(handler)
	t.Cleanup(s.Close)
	return s.URL
}

// ReadJSON decodes text, which must be one JSON value.
func ReadJSON(t *testing.T, text string, v any) {
	t.Helper()
	dec := json.NewDecoder(strings.NewReader(text))
	if err := dec.Decode(v); err != nil || dec.More() {
		t.Fatalf("not one JSON value: %v: %s", err, text)
	}
}

// Reply writes an HTTP response with the given status and v as its JSON body.
func Reply(t *testing.T, w http.ResponseWriter, status int, v any) {
	t.Helper()
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(v); err != nil {
		t.Errorf("answer: %v", err)
	}
}

// LeaveStaleSocket creates the admin socket that a crashed node leaves in its data directory. It changes the working
// directory, because the socket's absolute path may be too long for a socket address.
func LeaveStaleSocket(t *testing.T, dir string) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: admin.SocketName})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// UniqueHost returns a random loopback address for this test alone. On 127.0.0.1, another process could be using a
// port, or could take it while a node restarts.
func UniqueHost() string {
	return fmt.Sprintf("127.%d.%d.%d", 10+rand.IntN(200), rand.IntN(250), 1+rand.IntN(250))
}

// VerifyDataDir fails the test unless a stopped node's data directory passes verification, with re-execution.
func VerifyDataDir(t *testing.T, path string, g *chain.Genesis, apps ...chain.App) {
	t.Helper()
	dir := datadir.Dir{Binary: &operator.Binary{Apps: apps}, Path: path, Genesis: g}
	if report, err := dir.Verify(t.Context(), "", true); err != nil || !report.OK() {
		t.Errorf("got %+v, %v, want a report without problems", report, err)
	}
}
