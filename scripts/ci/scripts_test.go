// Package ci tests the shell scripts that run the other tests.
package ci

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestParts runs the tests in testdata/sample the way CI runs a step: through parts.sh, make and gotestsum.
func TestParts(t *testing.T) {
	if _, err := exec.LookPath("make"); err != nil {
		t.Skip("needs make")
	}
	// Go's test cache tracks only the files that the test process itself accesses.
	for _, file := range []string{"parts.sh", "gotest.sh", "lint/gotestsum.mod", "testdata/sample/sample_test.go"} {
		if _, err := os.Stat(file); err != nil {
			t.Fatal(err)
		}
	}
	const sample = "scripts/ci/gotest.sh -short ./scripts/ci/testdata/sample -run "
	for _, tc := range []struct {
		name, ci, recipe string
		wantPass         bool
		want             []string
	}{
		{"skip for -short in CI", "true", sample + "'Pass|Long'", true, []string{"DONE 3 tests, 2 skipped"}},
		{"skip for root or a tool in CI", "true", sample + "'Long|Needs'", false, []string{"FAILED, 2 skipped"}},
		{"skip for root or a tool elsewhere", "", sample + "'Long|Needs'", true, []string{"passed, 2 skipped", "needs root", "needs nginx"}},
		{"skip by another runner in CI", "true", "echo chaos: 0 passed, 0 failed, 1 skipped", false, []string{"FAILED, 1 skipped"}},
		{"failure", "", sample + "'Long|Fail'", false, []string{"=== FAIL: ", "wrong sum"}},
		{"no test left to run", "", sample + "Long", false, []string{"no test was run"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			makefile := filepath.Join(t.TempDir(), "Makefile")
			if err := os.WriteFile(makefile, []byte("sample:\n\t@"+tc.recipe+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "./parts.sh", "sample")
			// Do not inherit the options of the make and gotestsum processes that run this test.
			cmd.Env = append(os.Environ(), "CI="+tc.ci, "MAKEFILES="+makefile, "MAKEFLAGS=", "TESTFLAGS=",
				"GOTESTSUM_FORMAT=pkgname", "GOTESTSUM_JSONFILE=", "GOTESTSUM_JUNITFILE=")
			out, err := cmd.CombinedOutput()
			t.Logf("output:\n%s", out)
			if passed := err == nil; passed != tc.wantPass {
				t.Errorf("passed = %t, want %t (error: %v)", passed, tc.wantPass, err)
			}
			for _, want := range tc.want {
				if !strings.Contains(string(out), want) {
					t.Errorf("the output lacks %q", want)
				}
			}
			if strings.Contains(string(out), "too long") {
				t.Error("the output lists a skip for -short")
			}
		})
	}
}

// TestSim replaces the go command with echo to see which simulators and seeds sim.sh selects.
func TestSim(t *testing.T) {
	if _, err := os.Stat("sim.sh"); err != nil { // for Go's test cache
		t.Fatal(err)
	}
	for _, tc := range []struct {
		env      string
		wantPass bool
		want     string
	}{
		{"SIMS=election", true, "^TestSeeds$ -seeds 20261230000001-20261230030000\n"},
		{"COUNT=10", true, "-attacker -seeds 20261230000001-20261230000010\n"},
		{"SIMS=operator SEEDS=7-9 SIMFLAGS=-log", true, "-operator -seeds 7-9 -log\n"},
		{"SIMS=misspelled", false, "unknown simulator"},
		{"GO=false", false, "failed: election protocol nodes operator attacker dated promises\n"},
	} {
		cmd := exec.CommandContext(t.Context(), "./sim.sh")
		cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "GO=echo", "DATE=20261230"}, strings.Fields(tc.env)...)
		out, err := cmd.CombinedOutput()
		if (err == nil) != tc.wantPass || !strings.Contains(string(out), tc.want) {
			t.Errorf("%s: error %v; want passed = %t and %q in the output:\n%s", tc.env, err, tc.wantPass, tc.want, out)
		}
	}
}
