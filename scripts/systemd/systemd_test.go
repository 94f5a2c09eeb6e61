// Package systemd contains a node's systemd units and their tests.
//
// baton.service runs a machine's single node, using `baton run` with Type=notify. The main process is the supervisor.
// It sends READY=1 once the node is listening, WATCHDOG=1 while the node's owner loop is running, and STOPPING=1 when
// the node starts to transfer leadership. Every start and reload makes the service user the owner of the key files (see
// baton.tmpfiles).
//
// baton-backup.timer starts baton-backup.service, which backs up that node. baton-sync.timer, which runs whenever
// baton.service does, starts baton-sync.service to keep the node's config up to date.
//
// The tests in this package check the units with systemd-analyze, and do not need a running systemd. The tests in
// node/test/lab actually run the units.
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

// findTool returns the path of a program. If the program is missing, it skips the test, or fails it in CI.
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
	analyze, dir := findTool(t, "systemd-analyze"), t.TempDir()
	args := []string{"verify", "--man=no"}
	for _, name := range []string{
		"baton.service", "baton-backup.service", "baton-backup.timer", "baton-sync.service", "baton-sync.timer",
	} {
		// baton is not installed here, so substitute a binary that exists.
		unit := strings.ReplaceAll(read(t, name), "/usr/bin/baton ", "/bin/true ")
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(unit), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, path)
	}
	out, err := exec.CommandContext(t.Context(), analyze, args...).CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("%v\n%s", err, out)
	}
}

// A node reports that it is ready only after it has converted its data directory, which can take hours. The watchdog
// does not run before that report either.
func TestStartHasNoTimeout(t *testing.T) {
	for _, setting := range []string{"Type=notify", "TimeoutStartSec=infinity"} {
		if !strings.Contains(read(t, "baton.service"), "\n"+setting+"\n") {
			t.Errorf("baton.service lacks %s", setting)
		}
	}
}

// The thresholds are systemd exposure levels, from 0 to 100. They are higher for the units that run as root.
func TestSecurity(t *testing.T) {
	for unit, threshold := range map[string]string{
		"baton.service": "20", "baton-backup.service": "30", "baton-sync.service": "30",
	} {
		out, err := exec.CommandContext(t.Context(), findTool(t, "systemd-analyze"), "security", "--offline=true",
			"--no-pager", "--threshold="+threshold, unit).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", unit, err, out)
		}
	}
}
