package evmtest

import (
	"os"
	"os/exec"
	"testing"
)

// needNPM skips a test on machines without npm, but not in CI.
func needNPM(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("npm"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal(err)
		}
		t.Skip(err)
	}
}

// TestArtifacts compiles the contracts and compares the result with the committed files. It also installs the compiler.
func TestArtifacts(t *testing.T) {
	needNPM(t)
	out, err := exec.CommandContext(t.Context(), "make", "-C", "../../../..", "contract",
		"SOLCFLAGS=--check").CombinedOutput()
	if err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
