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

// A program in a module of its own needs nothing that baton does not export.
func TestModuleOfSomebodyElse(t *testing.T) {
	run := newModule(t, "counter")
	run("go", "test", "-mod=mod", "./...")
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

// The tests of an auction house close auctions across a killed leader and a migration.
func TestAuctionHouse(t *testing.T) {
	newModule(t, "auction")("go", "test", "-mod=mod", "./...")
}

// newModule makes a module of a directory of testdata. It returns a function that runs a command there, and returns the
// output.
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
	for _, name := range []string{"go.mod", "go.sum"} { // the same versions, so that nothing is downloaded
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

// goEnv returns the environment for go commands. They use the race detector if this test does: then most packages are
// compiled already.
func goEnv() []string {
	env := os.Environ()
	info, ok := debug.ReadBuildInfo()
	if ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		env = append(env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -race")
	}
	return env
}
