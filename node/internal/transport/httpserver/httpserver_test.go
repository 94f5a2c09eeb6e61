package httpserver

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/rs/zerolog"
)

// TestBrokenInvariantEndsTheProcess verifies that an invariant violation in an HTTP handler crashes the process. The
// test runs itself as a child process, which must exit before it responds to its only request.
func TestBrokenInvariantEndsTheProcess(t *testing.T) {
	const child = "BATON_TEST_BROKEN_INVARIANT"
	if os.Getenv(child) != "" {
		s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			defer func() { CrashOnBrokenInvariant(recover()) }()
			panic("package: invariant broken: one is two")
		}))
		_, err := http.Get(s.URL) //nolint:noctx // no response is expected
		t.Fatalf("the process went on: %v", err)
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), child+"=1")
	out, err := cmd.CombinedOutput()
	if err == nil || !bytes.Contains(out, []byte("panic: package: invariant broken: one is two")) {
		t.Errorf("%v\n%s", err, out)
	}
	CrashOnBrokenInvariant(nil)
	CrashOnBrokenInvariant("another panic")
}

func TestErrorLog(t *testing.T) {
	var out strings.Builder
	ErrorLog(zerolog.New(&out)).Print("http: TLS handshake error")
	if want := `{"level":"debug","http":"http: TLS handshake error","message":"HTTP server reported an error"}` +
		"\n"; out.String() != want {
		t.Errorf("logged %q, want %q", out.String(), want)
	}
}
