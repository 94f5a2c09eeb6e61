package doctest

import (
	"context"
	"fmt"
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

	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/indextest"
)

// command is a command from a console block, with its expected output. In the output, … matches any text.
type command struct{ text, output string }

// matches reports whether the command printed what the document shows.
func (c command) matches(printed string) bool {
	want := c.output
	if c.text == "make run\n" { // its non-zero numbers vary between runs
		number := regexp.MustCompile(` *[1-9][0-9.,]*`)
		want = number.ReplaceAllString(want, "N")
		printed = number.ReplaceAllString(printed, "N")
	}
	pattern := strings.ReplaceAll(regexp.QuoteMeta(strings.TrimSpace(want)), "…", ".*")
	return regexp.MustCompile("(?s)^" + pattern + "$").MatchString(strings.TrimSpace(printed))
}

// blocks returns the contents of a document's fenced code blocks of the given kind. It fails the test if there are
// none.
func blocks(t *testing.T, document, kind string) (out []string) {
	t.Helper()
	for _, m := range findAll(t, document, "(?ms)^```"+kind+"\n(.*?)^```$") {
		out = append(out, m[1])
	}
	return out
}

// commandsOf returns the commands of all console blocks of a document.
func commandsOf(t *testing.T, document string) []command {
	t.Helper()
	return parseCommands(strings.Join(blocks(t, document, "console"), ""))
}

// parseCommands splits the contents of console blocks into commands and their output.
func parseCommands(console string) (commands []command) {
	for line := range strings.Lines(console) {
		if text, is := strings.CutPrefix(line, "$ "); is {
			commands = append(commands, command{text: text})
		} else if text, is := strings.CutPrefix(line, "> "); is {
			commands[len(commands)-1].text += text
		} else {
			commands[len(commands)-1].output += line
		}
	}
	return commands
}

// The Go code in the payment guide must match the source of the example payer.
func TestExampleCode(t *testing.T) {
	const document, payer = "node/docs/coding/payments.md", "cmd/example/payer/main.go"
	for _, block := range blocks(t, document, "go") {
		if !strings.Contains(read(t, payer), block) {
			t.Errorf("%s does not contain this code from %s:\n%s", payer, document, block)
		}
	}
}

// clone prepares a scratch directory that stands in for the reader's clone. make is wrapped so that it does not rebuild
// the binary there.
const clone = `go build -o ~/clone/bin/baton ./cmd/baton; cp Makefile ~/clone; cd ~/clone
make() { command make --no-print-directory --old-file=build "$@"; }`

// Each document's commands must work when run in a single shell against real nodes, and must print what the document
// shows.
func TestCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, c := range []struct{ name, document, prepare, findTools string }{
		{"api", "node/docs/coding/clients.md", clone, "hash curl jq && openssl version | grep '^OpenSSL [3-9]'"},
		{"access", "node/docs/operating/access.md", clone, "hash curl"},
		{"example", "cmd/example/README.md", "cd cmd/example", "hash curl"},
		{"index", "node/docs/coding/indexer.md", "cd cmd/example", "hash curl jq sqlite3 python3 openssl psql"},
	} {
		t.Run(c.name, func(t *testing.T) {
			needTools(t, c.findTools)
			commands := commandsOf(t, c.document)
			switch c.name {
			case "api": // the payment guide continues with the same cluster
				commands = append(commands, commandsOf(t, "node/docs/coding/payments.md")...)
			case "index":
				c.prepare += "\nexport " + indextest.NeedPostgres(t).Environment()
			}
			run(t, c.prepare, commands)
		})
	}
}

// needTools skips the test if the shell command findTools fails. In CI it fails the test instead.
func needTools(t *testing.T, findTools string) {
	t.Helper()
	err := exec.CommandContext(t.Context(), "bash", "-c", findTools).Run()
	if err != nil && os.Getenv("CI") == "true" {
		t.Fatalf("%s: %v: CI needs these programs", findTools, err)
	} else if err != nil {
		t.Skipf("%s: %v", findTools, err)
	}
}

// prelude is prepended to every script. It sets HOME to the script's first argument, while preserving Go's caches and
// settings. It also makes curl retry, because a cluster on a busy machine may briefly have no leader.
const prelude = `trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
for name in GOCACHE GOMODCACHE GOPATH GOENV; do export "$name=$(go env $name)"; done
export HOME=$1 XDG_STATE_HOME=
printf 'retry = 30\nretry-delay = 1\nretry-connrefused\n' >~/.curlrc
`

// run runs prepare and then the commands, and checks their output. It remaps ports 7000 to 7099 to free ports.
func run(t *testing.T, prepare string, commands []command) {
	t.Helper()
	const mark = "=== next command\n"
	var all strings.Builder
	for _, c := range commands {
		fmt.Fprintf(&all, "printf '%s'\n%s", mark, c.text)
	}
	base, err := localnet.FindPorts(t.Context(), 100/localnet.PortStep)
	if err != nil {
		t.Fatal(err)
	}
	script := prelude + prepare + "\n" + regexp.MustCompile(`\b70\d\d\b`).ReplaceAllStringFunc(all.String(),
		func(port string) string {
			n, _ := strconv.Atoi(port)
			return strconv.Itoa(base + n - 7000)
		})
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	home := t.TempDir()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", script, "bash", home)
	cmd.Dir = repository
	// If this test was built with the race detector, build the binaries with it too, so that most packages come from
	// the build cache.
	race := debug.BuildSetting{Key: "-race", Value: "true"}
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, race) {
		cmd.Env = append(cmd.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -race")
	}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 30 * time.Second
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Errorf("%v: %s", err, stderr.String())
	}
	// A command prints its progress only if the machine is slow.
	out = regexp.MustCompile(`progress: .* elapsed\)\n`).ReplaceAll(out, nil)
	outputs := strings.Split(string(out), mark)[1:]
	for i, got := range outputs {
		if !commands[i].matches(got) {
			t.Errorf("$ %s\nprinted\n%s\nwant\n%s", commands[i].text, got, commands[i].output)
		}
	}
	if len(outputs) != len(commands) {
		t.Errorf("%d of %d commands were run", len(outputs), len(commands))
	}
	if t.Failed() {
		logs, _ := filepath.Glob(filepath.Join(home, "*/cluster/node*/log"))
		for _, log := range logs {
			text, _ := os.ReadFile(log)
			t.Logf("%s:\n%s", log, text)
		}
	}
}
