// Package transcript runs data-driven tests that are written as text files. Each testdata/*.txt file contains commands
// and their expected output: an unindented line is a command, an indented line is output, and # starts a comment. The
// first line must be a comment that states the purpose of the test. The calling package defines the commands.
//
// To regenerate the expected output, run `go test -run TestTranscripts -update` in the calling package, and review the
// diff as you would review code.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package transcript

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// World executes the commands of one transcript file.
type World interface {
	// Command executes one line, split into words. It returns the command's output, which must be empty or consist of
	// complete, indented lines.
	Command(args []string) string
}

// Test runs each testdata/*.txt of the package under test as a subtest with its own World, and compares the output
// with the file. With update it rewrites the file.
func Test(t *testing.T, update bool, newWorld func(t *testing.T) World) {
	t.Helper()
	Each(t, "testdata/*.txt", func(t *testing.T, file, script string) {
		t.Helper()
		out := Play(newWorld(t), script)
		if update {
			if err := os.WriteFile(file, []byte(out), 0o644); err != nil {
				t.Fatal(err)
			}
		} else if out != script {
			t.Errorf("%s differs; run go test -run TestTranscripts -update and review the diff. %s", file,
				firstDifference(script, out))
		}
	})
}

// Each calls test in a subtest for each transcript that matches the filepath.Glob pattern.
func Each(t *testing.T, pattern string, test func(t *testing.T, file, script string)) {
	t.Helper()
	scripts := Read(t, pattern)
	for _, file := range slices.Sorted(maps.Keys(scripts)) {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) { test(t, file, scripts[file]) })
	}
}

// Read returns the contents of the transcripts that match the filepath.Glob pattern, keyed by path. It fails the test
// if there are none.
func Read(t *testing.T, pattern string) map[string]string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	if err != nil || len(files) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	scripts := map[string]string{}
	for _, file := range files {
		script, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(string(script), "# ") {
			t.Fatalf("%s must start with a comment that states its purpose", file)
		}
		scripts[file] = string(script)
	}
	return scripts
}

// Play executes the commands in script, and returns the script with the expected output replaced by the actual output.
func Play(w World, script string) string {
	var out strings.Builder
	for line := range strings.Lines(script) {
		line = strings.TrimRight(line, "\n")
		if strings.HasPrefix(line, " ") {
			continue
		}
		out.WriteString(line + "\n")
		if line != "" && !strings.HasPrefix(line, "#") {
			out.WriteString(w.Command(strings.Fields(line)))
		}
	}
	return out.String()
}

func firstDifference(want, got string) string {
	w := strings.Split(want, "\n")
	g := strings.Split(got, "\n")
	for i := range min(len(w), len(g)) {
		if w[i] != g[i] {
			return fmt.Sprintf("Line %d:\n-%s\n+%s", i+1, w[i], g[i])
		}
	}
	return fmt.Sprintf("%d lines instead of %d", len(g), len(w))
}
