package cli

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// These commands have no --timeout, because they can take hours.
func TestCommandsGiveUpOnFrozenNode(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	host := clitest.UniqueHost()
	dir, conf := cluster(t, "--nodes", "1", "--hosts", host)
	file := func(name string) string { return filepath.Join(dir, name) }
	recipient := mustSucceed(t, "key", "backup", "--genesis", file("genesis.json"), "--out", file("backup.key"))
	mustSucceed(t, "config", "set", "--config", conf, "backup.to", t.TempDir(), "backup.recipient",
		strings.TrimSpace(recipient))
	node := start(t, conf)
	defer node.wait(t)
	worker := awaitStatus(t, at(host), "it leads", func(s api.Status) bool { return s.State == api.StateLeader }).PID
	if err := syscall.Kill(worker, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer syscall.Kill(worker, syscall.SIGCONT) //nolint:errcheck // node.wait fails if the worker stays suspended

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	var commands sync.WaitGroup
	for _, args := range [][]string{{"block", "export", "--out", file("chain")}, {"backup"}} {
		commands.Go(func() {
			var stderr strings.Builder
			batonProgram().Execute(ctx, append(args, "--config", conf), io.Discard, &stderr)
			if ctx.Err() != nil || !strings.Contains(stderr.String(), "the node does not respond") {
				t.Errorf("%v: got %q and %v, want a quick error", args, &stderr, ctx.Err())
			}
		})
	}
	commands.Wait()
}

func TestFailedStartIsLoggedAsJSON(t *testing.T) {
	host := clitest.UniqueHost()
	_, conf := cluster(t, "--nodes", "1", "--hosts", host)
	mustSucceed(t, "config", "set", "--config", conf, "log.format", "json")
	taken, err := new(net.ListenConfig).Listen(t.Context(), "tcp", host+":7002")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close() //nolint:errcheck // only holds the port
	check := func(want string) {
		t.Helper()
		node := start(t, conf)
		code := <-node.code
		var last struct{ Level, Message string }
		for line := range strings.Lines(node.stderr.String()) {
			if err := json.Unmarshal([]byte(line), &last); err != nil {
				t.Errorf("%q is not JSON", line)
			}
		}
		if code != 1 || last.Level != "error" || !strings.Contains(last.Message, want) {
			t.Errorf("got status %d and %+v, want 1 and an error with %q", code, last, want)
		}
	}
	check("in use")
	edit(t, conf, func(file map[string]any) { file["lisen"] = "" })
	check("lisen")
	if err := os.WriteFile(conf, []byte(`{"id": node1, "log": {"format": "json"}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	check("line 1")
}
