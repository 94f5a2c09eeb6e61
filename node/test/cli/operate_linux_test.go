package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// awaitOutput repeats a command until its output contains all of parts. The exit status is appended to the output as a
// final line, such as "exit 0".
func awaitOutput(t *testing.T, args []string, parts ...string) {
	t.Helper()
	var out bytes.Buffer
	done := false
	defer func() {
		if !done {
			t.Log(out.String())
		}
	}()
	eventually(t, fmt.Sprintf("%v prints %q", args, parts), func() bool {
		out.Reset()
		both := zerolog.SyncWriter(&out)
		fmt.Fprintf(&out, "\nexit %d", batonProgram().Execute(t.Context(), args, both, both))
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(out.String(), part) })
	})
	done = true
}

// This test runs the everyday operator commands against three node processes. Commands are retried, because an election
// can happen at any time on a busy machine.
func TestOperatorCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	hosts := []string{clitest.UniqueHost(), clitest.UniqueHost(), clitest.UniqueHost()}
	dir, _ := cluster(t, "--hosts", strings.Join(hosts, ","))
	confs := make([]string, 3)
	nodes := make([]*running, 3)
	for i := range confs {
		confs[i] = filepath.Join(dir, fmt.Sprint("node", i+1), "config.json")
	}
	on := func(i int, command string) []string { return append(strings.Fields(command), "--config", confs[i]) }
	stop := func(i int) {
		t.Helper()
		if code, log := nodes[i].wait(t); code != 0 {
			t.Fatalf("status %d, log:\n%s", code, log)
		}
	}
	well := func(parts ...string) {
		t.Helper()
		awaitOutput(t, on(0, "status"), append(parts, ": 3 of 3 voters, 1 more may fail")...)
		awaitOutput(t, on(0, "check --stop node1"), "is safe to stop; that leaves 2 of 3 voters", "exit 0")
	}
	nodes[0] = start(t, confs[0])
	awaitOutput(t, on(0, "status"), "NO CLUSTER", "Missing: node2 ("+hosts[1], "exit 2")
	awaitOutput(t, on(1, "doctor"), "not running, and its ports are free", "node1 disk", "unreachable: ", "exit 2")
	nodes[1], nodes[2] = start(t, confs[1]), start(t, confs[2])
	well("OK: ", "exit 0")
	awaitOutput(t, on(0, "doctor"), "node3 -> node2  round trip", "node2 clock", "election.timeout should be at least")

	// A stopped node's config can be compared with the cluster's. reinit succeeds only if the cluster does not need the
	// node's data.
	clitest.MustContain(t, mustFail(t, on(2, "reinit")...), "stop the node first")
	stop(2)
	awaitOutput(t, on(0, "status"), "WARNING: 2 of 3 voters, no more may fail. Not responding: node3 ("+hosts[2], "exit 1")
	awaitOutput(t, on(0, "check --voter node2 --json"), `"healthy_voter": true`, "exit 0")
	awaitOutput(t, on(0, "check --voter node3"), "node3 is not a healthy voter", "does not respond", "exit 1")
	awaitOutput(t, on(0, "check --stop node2"), "do not stop node2", "node3 ("+hosts[2]+":7000) does not respond", "exit 1")
	awaitOutput(t, on(1, "member leave"), "no majority", "does not respond", "exit 1")
	mustSucceed(t, on(2, "config set election.timeout 600ms")...)
	awaitOutput(t, on(2, "config check"), "compared with node1, node2",
		"election.timeout is 300 ms, but 600 ms in the local config", "exit 0")
	awaitOutput(t, on(0, "pause --for 10m"), "paused until", "exit 0")
	awaitOutput(t, on(2, "reinit"), "refusing to reset the data directory: no node", "run `resume` first", "exit 1")
	awaitOutput(t, on(1, "resume"), "resumed", "exit 0")
	stop(1)
	awaitOutput(t, on(0, "status"), "NO LEADER for", "1 of 3 voters responding", "permanently lost", "exit 2")
	clitest.MustContain(t, mustFail(t, on(2, "reinit")...), "the cluster may need")
	nodes[1] = start(t, confs[1])
	awaitOutput(t, on(2, "reinit"), "is empty", "exit 0")
	if old, _ := filepath.Glob(filepath.Join(dir, "node3/data.old-*/*")); len(old) == 0 {
		t.Error("the old data directory is gone")
	}
	nodes[2] = start(t, confs[2])
	awaitOutput(t, on(0, "history"), "node3 ("+hosts[2]+":7000) becomes a voter", "stops on request", "are resumed")
	well()

	t.Setenv("BATON_INSECURE", "true") // the name is not a loopback address
	clitest.MustContain(t, mustFail(t, on(1, "member move --host nosuch.invalid")...), "was not moved", "nosuch.invalid")
	t.Setenv("BATON_INSECURE", "")
	moved := clitest.UniqueHost()
	awaitOutput(t, on(1, "member move --host "+moved), "restart it there", "exit 0")
	stop(1)
	nodes[1] = start(t, confs[1])
	well(moved + ":7000")
	stop(1)
	moved = clitest.UniqueHost() // this time the node is moved while it is stopped
	mustRemark(t, on(1, "member move --host "+moved), "restart it there, and run this command again")
	nodes[1] = start(t, confs[1])
	awaitOutput(t, on(1, "member move --host "+moved), "restart it there\n", "exit 0")
	well(moved + ":7000")

	other, out := clitest.UniqueHost(), filepath.Join(t.TempDir(), "new")
	well("OK: ")
	clitest.MustContain(t, mustFail(t, on(0, "member replace --id node3 --host "+other+" --out "+out)...), "and healthy")
	awaitOutput(t, on(0, "member replace --force --id node3 --host "+other+" --out "+out), "exit 0")
	awaitOutput(t, on(2, "status"), "REMOVED: this node's key is refused", "exit 2")
	stop(2)
	awaitOutput(t, on(0, "member add --id node3"), "node3", "is not responding", "exit 0")
	clitest.MustContain(t, mustFail(t, on(0, "member add --id node3 --wait 1ms")...), "node3 is still not a voter after")
	confs[2] = filepath.Join(out, "config.json")
	nodes[2] = start(t, confs[2])
	well(other + ":7000")
	awaitOutput(t, on(0, "config check"), "compared with node2, node3", "exit 0")

	// All peer addresses in node1's config file are now outdated. The former machine of node3 is free for a new node.
	writeFiles := func() {
		t.Helper()
		out := filepath.Join(t.TempDir(), "node4")
		mustSucceed(t, on(0, "member add --files-only --id node4 --host "+hosts[2]+" --out "+out)...)
		text, err := os.ReadFile(filepath.Join(out, "config.json"))
		if err != nil {
			t.Fatal(err)
		}
		key := strings.TrimSpace(mustSucceed(t, "key", "show", "--key", filepath.Join(confs[2], "../keys/node.json")))
		clitest.MustContain(t, string(text), moved+":7000", other+":7000", key)
		awaitOutput(t, on(1, "member list"), "key "+key)
	}
	writeFiles()
	stop(0)
	writeFiles()
	awaitOutput(t, on(0, "config check"), "compared with node2, node3", "exit 0")
	awaitOutput(t, on(0, "reinit --delete"), "is empty", "exit 0")
	nodes[0] = start(t, confs[0])
	well("OK: ")

	// node2's config file contains an outdated address for the leader, and node2 has no record of the new address.
	awaitOutput(t, on(0, "leader transfer --to node3"), "node3 leads")
	stop(1)
	awaitOutput(t, on(1, "reinit --delete"), "is empty", "exit 0")
	if err := os.Remove(filepath.Join(dir, "node2", "node2.peers.json")); err != nil {
		t.Fatal(err)
	}
	nodes[1] = start(t, confs[1])
	awaitOutput(t, on(1, "status"), "OK: 3 of 3 voters")
	for i := range nodes {
		stop(i)
	}
	awaitOutput(t, on(0, "history"), "the cluster is formed", "Events are missing from node2", "exit 0")
}

// reinit refuses to delete a data directory that contains the processor key, because that may be the only copy.
func TestReinitKeepsKeys(t *testing.T) {
	_, conf := cluster(t)
	data := filepath.Join(filepath.Dir(conf), "data")
	key := filepath.Join(data, "processor.json")
	if err := errors.Join(os.MkdirAll(data, 0o700), os.WriteFile(key, nil, 0o600),
		replace(conf, `"api"`, `"keys": {"processor": "data/processor.json"}, "api"`)); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, "reinit", "--force", "--delete", "--config", conf), "also contains "+key)
}

// reinit refuses to delete a data directory that contains an index, because that may be the only copy of old blocks.
func TestReinitKeepsIndex(t *testing.T) {
	dir, _ := cluster(t, "--indexers", "1")
	index := filepath.Join(dir, "indexer1", "data", "index.sqlite")
	if err := errors.Join(os.MkdirAll(filepath.Dir(index), 0o700), os.WriteFile(index, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	reinit := []string{"reinit", "--delete", "--config", filepath.Join(dir, "indexer1", "config.json")}
	clitest.MustContain(t, mustFail(t, reinit...), "also contains "+index)
	if err := os.Remove(index); err != nil {
		t.Fatal(err)
	}
	mustSucceed(t, reinit...)
}

// index.database can refer to a file that contains the path of the index. If that file is missing, reinit cannot tell
// where the index is, so it keeps the data directory.
func TestReinitKeepsIndexReferencedByFile(t *testing.T) {
	dir, _ := cluster(t, "--indexers", "1")
	dir = filepath.Join(dir, "indexer1")
	index := filepath.Join(dir, "data", "own.sqlite")
	if err := errors.Join(os.MkdirAll(filepath.Dir(index), 0o700), os.WriteFile(index, nil, 0o600),
		replace(filepath.Join(dir, "config.json"), `"roles"`, `"index": {"database": "file:database"}, "roles"`),
	); err != nil {
		t.Fatal(err)
	}
	reinit := []string{"reinit", "--delete", "--config", filepath.Join(dir, "config.json")}
	clitest.MustContain(t, mustFail(t, reinit...), "refusing to reset the data directory", "index.database")
	if err := os.WriteFile(filepath.Join(dir, "database"), []byte("sqlite:data/own.sqlite\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, reinit...), "also contains "+index)
	if err := os.Remove(index); err != nil {
		t.Fatal(err)
	}
	mustSucceed(t, reinit...)
}

// `config check --user` detects a file that root can read but the service user cannot.
func TestConfigCheckAsAnotherUser(t *testing.T) {
	if _, err := user.Lookup("nobody"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root, and the user nobody")
	}
	_, conf := cluster(t)
	clitest.MustContain(t, mustFail(t, "config", "check", "--local", "--config", conf, "--user", "nobody"),
		"as the user nobody",
		"keys/node.json: permission denied", "write to")
	mustSucceed(t, "config", "check", "--local", "--config", conf, "--user", "root")
}
