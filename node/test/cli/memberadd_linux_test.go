package cli

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// stopNode stops a running node. i counts from 0 in the order in which the nodes were started.
func (s *site) stopNode(i int) {
	s.t.Helper()
	code, log := s.nodes[i].wait(s.t)
	s.nodes[i].code <- code // put the status back, because cleanup waits for every node again
	if code != 0 {
		s.t.Fatalf("status %d, log:\n%s", code, log)
	}
}

// restartNode starts node i after stopNode.
func (s *site) restartNode(i int) { s.nodes[i] = start(s.t, s.file(i, "config.json")) }

// A cluster with a single voter, as a recovery leaves it, adds two machines before either of them starts. The new
// machines reuse the ids of two removed nodes, with the addresses swapped.
func TestAddReplacesRemovedNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	s.start()
	awaitOutput(t, s.on(0, "status"), "OK: 3 of 3 voters")
	s.pay()
	add := func(i int, host string) []string {
		return s.on(0, fmt.Sprintf("member add --id node%d --host %s --out %s", i+1, host, s.file(i, "")))
	}
	awaitOutput(t, add(1, clitest.UniqueHost()), "node2 is already a member", "member replace", "exit 1")
	awaitOutput(t, add(3, s.hosts[1]), "node2 already uses the address", "HOST:PORT", "exit 1")
	for i := 2; i > 0; i-- {
		id := fmt.Sprint("node", i+1)
		var code int
		var advice string
		eventually(t, id+" is removed", func() bool {
			code, _, advice = baton(t, s.on(0, "member remove --force --id "+id)...)
			return code == 0
		})
		clitest.MustContain(t, advice, "erase its disk")
		s.stopNode(i)
		s.must(os.RemoveAll(s.file(i, "")))
	}

	// The second command simulates a retry after a lost response.
	awaitOutput(t, add(1, s.hosts[2]), "node2 may join", "exit 0")
	s.must(os.RemoveAll(s.file(1, "")))
	awaitOutput(t, add(1, s.hosts[2]), "node2 may join", "exit 0")
	awaitOutput(t, add(2, s.hosts[1]), "node3 may join", "exit 0")
	s.restartNode(2)
	s.restartNode(1)
	awaitOutput(t, s.on(0, "status"), "OK: 3 of 3 voters")
	s.pay()
	s.wantPaid(2)
}

// A failed `member add` leaves no files behind, so it can be retried. Here the leader refuses the new member because
// its address is too long.
func TestFailedAddLeavesNoFiles(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	out := filepath.Join(t.TempDir(), "node2")
	long := strings.Repeat("abcdefghi.", 24) + "abc.localhost"
	clitest.MustContain(t, mustFail(t, s.on(0, "member add --id node2 --out "+out+" --host "+long)...), "you can repeat")
	awaitOutput(t, s.on(0, "member add --id node2 --out "+out+" --host "+clitest.UniqueHost()), "node2 may join", "exit 0")
}

// replaceKey gives node i a new node key. It runs `member replace` without --host on the node with index at, copies the
// new files into node i's directory, and restarts node i. The command's output must contain all of parts.
func (s *site) replaceKey(at, i int, flags string, parts ...string) {
	s.t.Helper()
	s.writeNewKey(at, i, flags, parts...)
	s.restartNode(i)
}

// writeNewKey is replaceKey, but leaves node i stopped.
func (s *site) writeNewKey(at, i int, flags string, parts ...string) {
	s.t.Helper()
	out := s.t.TempDir()
	command := fmt.Sprintf("member replace --id node%d --out %s %s", i+1, out, flags)
	awaitOutput(s.t, s.on(at, command), append(parts, "is locked out", "exit 0")...)
	s.must(exec.CommandContext(s.t.Context(), "cp", "-pR", out+"/.", s.file(i, "")).Run())
	s.stopNode(i)
}

// After a processor key rotation, every node gets a new node key. Then node1 loses both its data and meta directories,
// so it knows only the outdated peer keys in its config file. The advice of `baton status` must let it rejoin.
func TestLostDiskAfterNewNodeKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	for i := range s.hosts {
		s.must(os.MkdirAll(s.file(i, "meta"), 0o700))
		s.set(i, "meta_dir", "meta")
	}
	s.start()
	s.pay()
	awaitOutput(t, s.on(0, "key rotate-processor"), "exit 0")
	var restoreOutdatedConfig func()
	for i := range s.hosts {
		s.replaceKey((i+1)%3, i, "")
		awaitOutput(t, s.on(i, "status"), "OK: 3 of 3 voters")
		if i == 0 { // the last replacement runs on node1, and updates its config
			restoreOutdatedConfig = s.saveFile("config.json")
		}
	}
	s.pay()

	s.stopNode(0)
	restoreOutdatedConfig()
	s.must(errors.Join(os.RemoveAll(s.file(0, "data")), os.RemoveAll(s.file(0, "meta")),
		os.Mkdir(s.file(0, "meta"), 0o700)))
	s.restartNode(0)
	awaitOutput(t, s.on(0, "status"), "CUT OFF", "only outdated keys", "member replace --id node1 --out", "exit 2")
	if _, out, _ := baton(t, s.on(0, "status")...); strings.Contains(out, "bootstrap") ||
		strings.Contains(out, "restore") {
		t.Errorf("wrong advice:\n%s", out)
	}
	s.replaceKey(1, 0, "")
	awaitOutput(t, s.on(0, "status"), "OK: 3 of 3 voters")
	s.pay()
	s.wantPaid(3)
}

// While node3 is down, both other nodes are needed for a majority. Both get new node keys and remain voters. Then node3
// returns with a data directory that contains only their old keys.
func TestNewNodeKeysWithAVoterDown(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	s.start()
	awaitOutput(t, s.on(0, "status"), "OK: 3 of 3 voters")
	awaitOutput(t, s.on(0, "key rotate-processor"), "exit 0")
	s.stopNode(2)
	awaitOutput(t, s.on(0, "status"), "WARNING: 2 of 3 voters")
	replace := "member replace --id node2 --out " + t.TempDir()
	awaitOutput(t, s.on(0, replace), "use --force to accept that the chain stalls", "exit 1")
	awaitOutput(t, s.on(0, replace+" --force --host "+clitest.UniqueHost()), "too few healthy voters would remain (1,", "exit 1")
	for i := range 2 {
		s.replaceKey(1-i, i, "--force", "The chain stalls")
		s.pay()
		key := strings.TrimSpace(mustSucceed(t, "key", "show", "--key", s.file(i, "keys/node.json")))
		awaitOutput(t, s.on(1-i, "member list"), key)
	}

	s.restartNode(2)
	awaitOutput(t, s.on(2, "status"), "CUT OFF", "only outdated keys", "member replace --id node3 --out", "exit 2")
	s.writeNewKey(0, 2, "")
	s.must(os.Remove(s.file(2, "node3.peers.json")))
	awaitOutput(t, s.on(2, "reinit"), "is empty", "exit 0")
	s.restartNode(2)
	awaitOutput(t, s.on(2, "status"), "OK: 3 of 3 voters")
	s.wantPaid(2)
}
