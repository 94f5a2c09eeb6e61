// Package clitest runs command lines in tests.
package clitest

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Program is a *command.Program.
type Program interface {
	Execute(ctx context.Context, args []string, stdout, stderr io.Writer) int
}

// Run runs one command line of a program named baton. It fails the test unless exactly a failure writes to stderr.
func Run(t *testing.T, p Program, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = p.Execute(t.Context(), args, &out, &errs)
	verdict := len(args) > 0 && (args[0] == "status" || args[0] == "doctor") && out.Len() > 0
	if (code == 0 || verdict) != (errs.Len() == 0) {
		t.Errorf("baton %v: status %d with stderr %q", args, code, errs.String())
	}
	return code, out.String(), errs.String()
}

// Good returns the stdout of a command that must succeed.
func Good(t *testing.T, p Program, args ...string) string {
	t.Helper()
	code, stdout, stderr := Run(t, p, args...)
	if code != 0 {
		t.Fatalf("baton %v: status %d, %s", args, code, stderr)
	}
	return stdout
}

// Refused returns the error line of a command that must fail.
func Refused(t *testing.T, p Program, args ...string) string {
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

// MustHave fails the test unless text contains each of wants.
func MustHave(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("%q does not have %q", text, want)
		}
	}
}

// Serve returns the URL of a server that runs until the test ends.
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

// Reply answers a request with the JSON of a value.
func Reply(t *testing.T, w http.ResponseWriter, status int, v any) {
	t.Helper()
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(v); err != nil {
		t.Errorf("answer: %v", err)
	}
}
