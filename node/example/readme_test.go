package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// command is a command of README.md with the output that it must have. In the output, … stands for any text.
type command struct{ text, output string }

// readmeBlocks returns the commands of all console blocks, and the go blocks.
func readmeBlocks(t *testing.T) (commands []command, code []string) {
	t.Helper()
	text, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	if lines := strings.Count(string(text), "\n"); lines > 160 {
		t.Errorf("README.md has %d lines, more than a reader wants", lines)
	}
	for _, m := range regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$").FindAllStringSubmatch(string(text), -1) {
		if m[1] == "go" {
			code = append(code, m[2])
			continue
		}
		for line := range strings.Lines(m[2]) {
			if text, is := strings.CutPrefix(line, "$ "); is {
				commands = append(commands, command{text: text})
			} else if text, is := strings.CutPrefix(line, "> "); is {
				commands[len(commands)-1].text += text
			} else {
				commands[len(commands)-1].output += line
			}
		}
	}
	return commands, code
}

// The code in README.md is that of the package.
func TestReadmeCode(t *testing.T) {
	_, code := readmeBlocks(t)
	var all strings.Builder
	files, err := filepath.Glob("shop/*.go")
	for _, f := range files {
		text, failed := os.ReadFile(f)
		err = errors.Join(err, failed)
		all.Write(text)
	}
	if err != nil || len(code) == 0 {
		t.Fatalf("%d blocks of code, %v", len(code), err)
	}
	for _, block := range code {
		if !strings.Contains(all.String(), block) {
			t.Errorf("shop/*.go do not have this code:\n%s", block)
		}
	}
}

// All commands of README.md work in one shell, and print what it says.
func TestReadmeCommands(t *testing.T) {
	for _, tool := range []string{"bash", "curl", "sed"} {
		if _, err := exec.LookPath(tool); err != nil && os.Getenv("CI") == "true" {
			t.Fatalf("%v: CI needs this program", err)
		} else if err != nil {
			t.Skip(err)
		}
	}
	commands, _ := readmeBlocks(t)
	base := freePorts(t)
	port := regexp.MustCompile(`\b70(\d\d)\b`)
	const mark = "=== command "
	script := "trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n"
	for i, c := range commands {
		text := port.ReplaceAllStringFunc(c.text, func(p string) string {
			n, _ := strconv.Atoi(p)
			return strconv.Itoa(base + n - 7000)
		})
		script += fmt.Sprintf("echo '%s%d'\n%s", mark, i, text)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	home := t.TempDir()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Env = append(goEnv(), "HOME="+home)
	for _, name := range []string{"GOCACHE", "GOMODCACHE", "GOPATH"} { // these depend on HOME
		value, err := exec.CommandContext(ctx, "go", "env", name).Output()
		if err != nil {
			t.Fatal(err)
		}
		cmd.Env = append(cmd.Env, name+"="+strings.TrimSpace(string(value)))
	}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 30 * time.Second
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Errorf("%v: %s", err, stderr.String())
	}
	outputs := strings.Split(string(out), mark)[1:]
	for i, got := range outputs {
		_, got, _ = strings.Cut(got, "\n")
		want := regexp.QuoteMeta(strings.TrimSpace(commands[i].output))
		if !regexp.MustCompile("(?s)^" + strings.ReplaceAll(want, "…",
			".*") + "$").MatchString(strings.TrimSpace(got)) {
			t.Errorf("$ %s\nprinted\n%s\nwant\n%s", commands[i].text, got, commands[i].output)
		}
	}
	if len(outputs) != len(commands) {
		t.Errorf("%d of %d commands were run", len(outputs), len(commands))
	}
	if t.Failed() {
		logs, _ := filepath.Glob(filepath.Join(home, "shop/cluster/node*/log"))
		for _, log := range logs {
			text, _ := os.ReadFile(log)
			t.Logf("%s:\n%s", log, text)
		}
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

// freePorts returns a first port for three nodes.
func freePorts(t *testing.T) int {
	t.Helper()
	for range 100 {
		base, free := 20000+30*rand.IntN(300), true
		for i := 0; i < 9 && free; i++ {
			l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", fmt.Sprintf("127.0.0.1:%d", base+i/3*10+i%3))
			if free = err == nil; free {
				free = l.Close() == nil
			}
		}
		if free {
			return base
		}
	}
	t.Fatal("no free ports")
	return 0
}
