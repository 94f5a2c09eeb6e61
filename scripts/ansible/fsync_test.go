package ansible

import (
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest/fsynctest"
)

// The keys that the role creates and installs must survive a power failure directly after the task.
func TestModulesSyncFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	if _, err := exec.LookPath("python3"); err != nil && os.Getenv("CI") != "true" {
		t.Skip("needs python3")
	}
	fsynctest.Run(t, func(trace *fsynctest.Trace) {
		dir := t.TempDir()
		run := func() {
			cmd := exec.CommandContext(t.Context(), "python3", "-B", "testdata/new_chain.py", dir)
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		}
		trace.Expect(dir, run,
			// baton_secrets
			"fsync secrets/*/pending/genesis.json", "rename secrets/pending", "fsync secrets", "fsync .",
			// baton_bootstrapped
			"mkdir public", "fsync .", "write public/*.new", "fsync public/*.new", "rename public/genesis.json",
			"fsync public", "fsync secrets")
	})
}

// The role's shell scripts need a lab machine, so this test only checks that each sync directly follows its command.
func TestScriptsContainTheirSyncs(t *testing.T) {
	for file, pattern := range map[string]string{
		"bootstrap.yml": `mkdir -p "\$dir" && sync --file-system "\$dir"`,
		"create.yml":    `\n +sync -f \.\n +mv "\$dir/config.json" \.\n +sync \.\n`,
		"package.yml":   `dpkg --install .*\n +sync --file-system /usr/bin /etc /var/lib/dpkg\n`,
	} {
		tasks, err := os.ReadFile("roles/baton/tasks/" + file)
		if !regexp.MustCompile(pattern).Match(tasks) {
			t.Errorf("%s does not match %s (error: %v)", file, pattern, err)
		}
	}
}
