package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// addNode runs `member add` on node via for a new machine, and starts the new node.
func (s *site) addNode(via int) {
	s.t.Helper()
	i := len(s.hosts)
	s.hosts = append(s.hosts, clitest.UniqueHost())
	add := fmt.Sprintf("member add --id node%d --host %s --out %s", i+1, s.hosts[i], s.file(i, ""))
	awaitOutput(s.t, s.on(via, add), "exit 0")
	s.startNode(i)
}

// A node that runs alone has election.max_voters 1. Its cluster still grows without a restart or a config change.
func TestGrowFromOneNodeToFive(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	restoreConfig := s.saveFile("config.json")
	s.start()
	s.pay()

	s.addNode(0)
	s.addNode(0)
	awaitOutput(t, s.on(2, "status"), ": 3 of 3 voters")
	s.pay()

	s.addNode(1)
	s.addNode(2)
	awaitOutput(t, s.on(4, "status"), ": 5 of 5 voters")
	s.pay()

	// After a restart, node1 must not run alone again, even if its config lists no other node.
	s.stop()
	restoreConfig()
	s.startNode(0)
	awaitOutput(t, s.on(0, "status"), "NO LEADER", "1 of 5 voters responding")
	s.startNode(3)
	s.startNode(4)
	s.pay()
	s.wantPaid(4)
}

// Deleting lost machines from peers must not reduce the number of voters that a recovered cluster waits for (K5).
func TestRecoveryWithShortenedPeers(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	s.set(0, "backup.to", "", "backup.recipient", "")
	s.start()
	s.pay()
	s.status("node1 has the block", func(st api.Status) bool { return st.Height == 1 })
	s.stop()

	var peers []config.Peer
	clitest.ReadJSON(t, s.mustSucceed(s.on(0, "config get peers")...), &peers)
	keepPeers := func(n int) []string {
		text, err := json.Marshal(peers[:n])
		s.must(err)
		return append(s.on(0, "config set peers"), string(text))
	}
	clitest.MustContain(t, mustFail(t, keepPeers(1)...), "election.max_voters is 5", "run alone")
	s.mustSucceed(keepPeers(2)...)

	s.mustSucceed(s.on(0, "recover start --chain-id mine --lost node2,node3")...)
	s.startNode(0)
	awaitOutput(t, s.on(0, "status"), "RECOVERING", "voters so far: 1. New machines needed: 2")
	s.addNode(0)
	// The new node's config also lists only two peers, and either node may become the leader.
	for _, i := range []int{0, 3} {
		awaitOutput(t, s.on(i, "status"), "RECOVERING", "voters so far: 2. New machines needed: 1")
	}
	s.addNode(0)
	s.pay()
	s.wantPaid(2)
}

// A cluster that is restored to two machines must not wait for a third voter (K5).
func TestRestoreToTwoNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.start()
	old.pay()
	old.backUp(0)
	old.stop()

	s, restore := old.successor(2)
	s.mustSucceed(restore...)
	s.recoverAll()
	s.pay()
	s.wantPaid(2)
}

// newGrownSite returns a running cluster that has grown from one node to three. node1 has its original files, as if
// they were not writable: its config declares that it runs alone, and its key is not marked.
func newGrownSite(t *testing.T) *site {
	t.Helper()
	s := newSite(t, 1)
	s.set(0, "backup.to", "", "backup.recipient", "")
	defer s.saveFile("config.json")()
	defer s.saveFile(processorKey)()
	s.start()
	s.pay()
	s.addNode(0)
	s.addNode(0)
	for i := range 3 {
		awaitOutput(t, s.on(i, "status"), ": 3 of 3 voters")
	}
	return s
}

// The first node's outdated election.max_voters must not let it serve from a single disk after a recovery (K5).
func TestRecoveryOfGrownCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newGrownSite(t)
	recoverAndWait := func(flags ...string) {
		t.Helper()
		s.mustSucceed(append(s.on(0, "recover start --chain-id mine --lost node2,node3"), flags...)...)
		s.startNode(0)
		awaitOutput(t, s.on(0, "status"), "RECOVERING", "voters so far: 1. New machines needed: 2")
		s.stop()
	}
	s.stop()
	recoverAndWait()

	// Repeating the recovery does not end the wait either, even in a new data directory.
	recoverAndWait()
	s.must(os.Rename(s.file(0, "data"), s.file(0, "old-data")))
	recoverAndWait("--from", s.file(0, "old-data"))

	// An export contains no record of the earlier recoveries.
	s.mustSucceed(append(s.on(0, "block export"), "--out", s.file(0, "export"))...)
	s.must(os.RemoveAll(s.file(0, "data")))
	recoverAndWait("--from", s.file(0, "export"))
}

// A node with an empty data directory finds the members through its meta_dir, even if its config lists none of them.
func TestRejoinThroughUnlistedMembers(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newGrownSite(t)
	s.stopNode(0)
	s.must(os.RemoveAll(s.file(0, "data")))
	s.restartNode(0)
	awaitOutput(t, s.on(0, "status"), ": 3 of 3 voters")
}

// A node that has lost everything but its config does not bootstrap next to members that this config omits (R26.7).
func TestNoBootstrapBesideUnlistedMembers(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newGrownSite(t)
	s.stopNode(0)
	s.loseDisk(0)
	s.restartNode(0)
	awaitOutput(t, s.on(0, "status"), "which is not in this node's config")
	clitest.MustContain(t, s.fails(s.on(0, "bootstrap")...), "is in a cluster")
}
