package systemd

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func read(t *testing.T, file string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// findTool returns the path of a program. Without the program it skips the test, or fails it in CI.
func findTool(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil && os.Getenv("CI") == "true" {
		t.Fatalf("%v: CI needs this program", err)
	}
	if err != nil {
		t.Skipf("%v", err)
	}
	return path
}

func TestVerify(t *testing.T) {
	analyze, path := findTool(t, "systemd-analyze"), filepath.Join(t.TempDir(), "baton.service")
	// The program is not installed here.
	unit := strings.ReplaceAll(read(t, "baton.service"), "/usr/bin/baton ", "/bin/true ")
	if err := os.WriteFile(path, []byte(unit), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), analyze, "verify", "--man=no", path).CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("%v\n%s", err, out)
	}
}

// systemd rates the exposure of the unit with at most 2.0 of 10.
func TestSecurity(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), findTool(t, "systemd-analyze"), "security", "--offline=true",
		"--no-pager", "--threshold=20", "baton.service").CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
