package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// An application in a separate Go module can be built and tested with only baton's exported API.
func TestExternalModule(t *testing.T) {
	run := newModule(t, "counter")
	run("go", "test", "-vet=off", "-mod=mod", "./...")
	run("go", "build", "-mod=mod", "-o", "bin/counter", ".")
	run("bin/counter", "init", "--out", "cluster")
	if got := run("bin/counter", "config", "check", "--config", "cluster/node1/config.json"); !strings.Contains(got,
		"chain counter-") {
		t.Errorf("config check prints %s", got)
	}
	if got := run("bin/counter", "tx", "add", "--help"); !strings.Contains(got, "--number N") {
		t.Errorf("help of the message:\n%s", got)
	}
}

// This runs the tests of the auction example, which close auctions during a leader failure and a migration.
func TestAuctionHouse(t *testing.T) {
	newModule(t, "auction")("go", "test", "-vet=off", "-mod=mod", "./...")
}

// newModule turns a directory in testdata into a Go module. It returns a function that runs a command in that module
// and returns the output.
func newModule(t *testing.T, module string) func(name string, args ...string) string {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
	repo, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), module)
	if err := os.CopyFS(dir, os.DirFS("testdata/"+module)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"go.mod", "go.sum"} { // reuse baton's versions, so that nothing is downloaded
		text, err := os.ReadFile(filepath.Join(repo, name))
		if err != nil {
			t.Fatal(err)
		}
		if name == "go.mod" {
			text = regexp.MustCompile(`(?m)^module .*`).ReplaceAll(text, []byte("module example.com/"+module))
			text = append(text,
				"\nrequire github.com/baton-ha/baton v0.0.0\n\nreplace github.com/baton-ha/baton => "+repo+"\n"...)
		}
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return func(name string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = dir, goEnv()
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
		}
		return string(out)
	}
}

// goEnv returns the environment for go commands. It enables the race detector if this test uses it, because most
// packages are then already in the build cache.
func goEnv() []string {
	env := os.Environ()
	info, ok := debug.ReadBuildInfo()
	if ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		env = append(env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -race")
	}
	return env
}
