package long

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestCleanSource(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func(file, text string) {
		must(nil, os.MkdirAll(filepath.Dir(file), 0o700))
		must(nil, os.WriteFile(file, []byte(text), 0o600))
	}
	must(output(".", "git", "init"))
	write("go.mod", "module m\n")
	write("node/consensus/a.go", "package consensus\nimport _ \"m/store\"\n")
	var last Source
	for _, change := range []struct {
		file, text string
		ofCore     bool
	}{
		{"store/a.go", "package store\nconst quorum = 2\n", true},
		{"store/a.go", "package store\n\n// A comment.\nconst quorum = 2 // another\n", false},
		{"store/a_test.go", "package store\n", false},
		{"server/a.go", "package server\n", false},
		{"store/a.go", "package store\nconst quorum = 1\n", true},
	} {
		write(change.file, change.text)
		if _, err := CleanSource(); err == nil {
			t.Errorf("%+v is not committed, but the source counts as clean", change)
		}
		must(output(".", "git", "add", "."))
		must(output(".", "git", "-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "-m", "change"))
		write("node/sim/testdata/long.json", change.text)
		source, err := CleanSource()
		if err != nil || source.Commit == last.Commit || (source.Core != last.Core) != change.ofCore {
			t.Errorf("%+v: %+v after %+v, %v", change, source, last, err)
		}
		last = source
	}
}
