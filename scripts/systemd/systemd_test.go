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

// Both units have the same settings, apart from the name of the instance.
func TestUnitsDifferInTheInstanceOnly(t *testing.T) {
	one, many := unitSettings(t, "baton.service"), unitSettings(t, "baton@.service")
	if len(one) != len(many) {
		t.Fatalf("%d and %d settings", len(one), len(many))
	}
	differ := 0
	for i := range one {
		if one[i] == many[i] {
			continue
		}
		differ++
		if got := strings.NewReplacer("/%i", "", " %i", "").Replace(many[i]); got != one[i] {
			t.Errorf("baton@.service has %q, baton.service %q", many[i], one[i])
		}
	}
	if differ == 0 {
		t.Error("baton@.service does not use the name of the instance")
	}
}

// unitSettings returns the lines of a unit without comments and empty lines.
func unitSettings(t *testing.T, file string) []string {
	t.Helper()
	var out []string
	for line := range strings.Lines(read(t, file)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			out = append(out, line)
		}
	}
	return out
}

func TestVerify(t *testing.T) {
	analyze, dir := findTool(t, "systemd-analyze"), t.TempDir()
	for from, to := range map[string]string{"baton.service": "baton.service", "baton@.service": "baton@node1.service"} {
		// The program is not installed here.
		unit := strings.ReplaceAll(read(t, from), "/usr/bin/baton ", "/bin/true ")
		if err := os.WriteFile(filepath.Join(dir, to), []byte(unit), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := exec.CommandContext(t.Context(), analyze, "verify", "--man=no",
			filepath.Join(dir, to)).CombinedOutput()
		if err != nil || len(out) > 0 {
			t.Errorf("%s: %v\n%s", from, err, out)
		}
	}
}

// systemd rates the exposure of both units with at most 2.0 of 10.
func TestSecurity(t *testing.T) {
	analyze := findTool(t, "systemd-analyze")
	for _, unit := range []string{"baton.service", "baton@.service"} {
		path := unit
		if strings.Contains(unit, "@") {
			path = filepath.Join(t.TempDir(), "baton@node1.service")
			if err := os.WriteFile(path, []byte(read(t, unit)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		out, err := exec.CommandContext(t.Context(), analyze, "security", "--offline=true", "--no-pager",
			"--threshold=20", path).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", unit, err, out)
		}
	}
}
