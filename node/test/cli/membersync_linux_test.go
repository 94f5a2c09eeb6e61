package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

const (
	processorKey = "keys/processor.json"
	markedReason = "records that the chain has started"
)

// saveFile returns a function that restores the current content of a file of the first node.
func (s *site) saveFile(name string) (restore func()) {
	s.t.Helper()
	data, err := os.ReadFile(s.file(0, name))
	s.must(err)
	return func() { s.must(os.WriteFile(s.file(0, name), data, 0o600)) }
}

// loseDisk deletes data_dir and the files in meta_dir of the stopped node i.
func (s *site) loseDisk(i int) {
	s.t.Helper()
	meta, _ := filepath.Glob(s.file(i, fmt.Sprintf("node%d.*", i+1)))
	for _, path := range append(meta, s.file(i, "data")) {
		s.must(os.RemoveAll(path))
	}
}

// blockRewrite keeps a file of node i from being replaced, even by root, by occupying the name of its temporary file.
func (s *site) blockRewrite(i int, name string) (unblock func()) {
	s.t.Helper()
	part := s.file(i, name+".baton-part")
	s.must(os.MkdirAll(filepath.Join(part, "occupied"), 0o700))
	return func() { s.must(os.RemoveAll(part)) }
}

func (s *site) wantMarked(path string, want bool) {
	s.t.Helper()
	data, err := os.ReadFile(path)
	s.must(err)
	if got := strings.Contains(string(data), `"started": true`); got != want {
		s.t.Errorf("%s: marked %t, want %t", path, got, want)
	}
}

// wantCurrentPeers fails the test if `status` or `config check` on node i asks for `member sync`.
func (s *site) wantCurrentPeers(i int) {
	s.t.Helper()
	for _, command := range []string{"status", "config check --local"} {
		if _, stdout, stderr := baton(s.t, s.on(i, command)...); strings.Contains(stdout+stderr, "member sync") {
			s.t.Errorf("%s on node%d: %s%s", command, i+1, stdout, stderr)
		}
	}
}

// The first node of a grown cluster loses its disk. It must never start the chain again, and must rejoin.
func TestGrownClusterStartsOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.set(0, "backup.to", "", "backup.recipient", "")
	restoreOldConfig := s.saveFile("config.json")
	s.start()
	s.pay()
	s.wantMarked(s.file(0, processorKey), false) // the service never writes to its keys
	s.addNode(0)
	s.addNode(0)
	for i := range 3 {
		awaitOutput(t, s.on(i, "status"), ": 3 of 3 voters")
		s.wantMarked(s.file(i, processorKey), true)
	}
	s.wantCurrentPeers(0)
	restoreNewConfig := s.saveFile("config.json")
	refusesBootstrap := func() {
		t.Helper()
		clitest.MustContain(t, s.fails(s.on(0, "bootstrap")...), markedReason)
	}
	// startFromImage starts node1 with the data directory that `init` wrote.
	startFromImage := func() {
		t.Helper()
		s.loseDisk(0)
		permission := s.file(0, "data/"+blockstore.PermissionFile)
		s.must(os.Mkdir(filepath.Dir(permission), 0o700))
		s.must(os.WriteFile(permission, []byte(blockstore.PermissionText), 0o600))
		s.restartNode(0)
		eventually(t, "node1 discards the permission", func() bool {
			_, err := os.Stat(permission)
			return err != nil
		})
		s.status("node1 is in no cluster", func(st api.Status) bool { return st.ConfigVersion == 0 })
	}

	// With its old config, node1 reaches nobody, so it depends on its key. The other nodes are healthy at first.
	s.stopNode(0)
	s.loseDisk(0)
	restoreOldConfig()
	refusesBootstrap()
	startFromImage()

	// node2 has no leader.
	s.stopNode(2)
	awaitOutput(t, s.on(1, "status"), "NO LEADER")
	awaitOutput(t, s.on(0, "status"), "node2", "which is not in this node's config")
	refusesBootstrap()

	// node1 is isolated.
	s.stopNode(1)
	s.stopNode(0)
	startFromImage()
	refusesBootstrap()

	// With the config that `member add` wrote, node1 rejoins.
	s.stopNode(0)
	s.loseDisk(0)
	restoreNewConfig()
	for i := range 3 {
		s.restartNode(i)
	}
	awaitOutput(t, s.on(0, "status"), "OK: 3 of 3 voters")
	s.pay()
	s.wantPaid(2)
}

// After a replacement and growth to five, a node that has run `member sync` rejoins through the three new machines.
func TestSyncedNodeRejoins(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	for i := range 3 {
		s.set(i, "backup.to", "", "backup.recipient", "")
	}
	s.start()
	awaitOutput(t, s.on(1, "status"), "OK: 3 of 3 voters")
	s.pay()
	s.wantCurrentPeers(0)
	s.stopNode(2)
	s.must(os.RemoveAll(s.file(2, "")))
	s.hosts[2] = clitest.UniqueHost()
	awaitOutput(t, s.on(1, "member replace --id node3 --host "+s.hosts[2]+" --out "+s.file(2, "")), "exit 0")
	s.wantCurrentPeers(1)
	s.wantMarked(s.file(2, processorKey), true)
	s.restartNode(2)
	awaitOutput(t, s.on(2, "status"), "OK: 3 of 3 voters")
	s.addNode(1)
	s.addNode(1)
	s.wantCurrentPeers(1)

	// The note fails none of the steps of a rolling restart.
	note := []string{"outdated for node3, node4, node5", "`baton member sync --config " + s.file(0, "config.json") + "`", "exit 0"}
	awaitOutput(t, s.on(0, "status"), append(note, "OK: 5 of 5 voters")...)
	awaitOutput(t, s.on(0, "config check"), note...)
	awaitOutput(t, s.on(0, "check --stop node1"), "exit 0")

	clitest.MustContain(t, s.mustSucceed(s.on(0, "member sync")...), s.file(0, processorKey), s.file(0, "config.json"))
	clitest.MustContain(t, s.mustSucceed(s.on(0, "member sync")...), "nothing changed")
	s.wantCurrentPeers(0)

	s.stopNode(1)
	s.stopNode(0)
	s.loseDisk(0)
	s.restartNode(0)
	awaitOutput(t, s.on(3, "status"), "4 of 5 voters")
	s.pay()
	s.wantPaid(2)
}

// Files that cannot be updated do not fail a membership change, and updated files do not require a restart.
func TestSyncWithUnwritableFiles(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	add := func(id string) []string {
		return s.on(0, "member add --id "+id+" --host "+clitest.UniqueHost()+" --out "+filepath.Join(s.dir, id))
	}
	unblockKey, unblockConfig := s.blockRewrite(0, processorKey), s.blockRewrite(0, "config.json")
	clitest.MustRemark(t, s.program, add("node2"), "warning: cannot record in", "warning: cannot update peers", `"id":"node2"`)
	s.wantMarked(s.file(0, processorKey), false)

	// Copies of the key carry the mark, although the original does not.
	s.wantMarked(s.file(1, processorKey), true)
	s.mustSucceed(s.on(0, "key export-processor --out "+s.file(0, "exported.json"))...)
	s.wantMarked(s.file(0, "exported.json"), true)
	s.mustSucceed(append(add("spare"), "--files-only")...)
	s.wantMarked(filepath.Join(s.dir, "spare", processorKey), true)
	unblockKey()
	unblockConfig()

	t.Setenv("BATON_PEERS", s.mustSucceed(s.on(0, "config get peers")...))
	clitest.MustRemark(t, s.program, add("node3"), "BATON_PEERS overrides the file", "election.expect to 2", `"id":"node3"`)
	s.wantMarked(s.file(0, processorKey), true)
	t.Setenv("BATON_PEERS", "")

	s.mustSucceed(s.on(0, "member sync")...)
	if got := s.mustSucceed(s.on(0, "reload")...); got != "changed: peers\n" {
		t.Errorf("reload: %s", got)
	}

	// The list shrinks with the cluster, but never to one node.
	s.mustSucceed(s.on(0, "member remove --id node3")...)
	s.mustSucceed(s.on(0, "member remove --id node2")...)
	clitest.MustContain(t, s.mustSucceed(s.on(0, "member sync")...), "nothing changed")
	clitest.MustContain(t, s.mustSucceed(s.on(0, "config check --local")...), "cluster size 2")
	s.wantCurrentPeers(0)
	s.stop()
	s.start()
	s.pay()
	s.wantPaid(2)
}

// When all machines move at once, the operator corrects the other members' addresses by hand. Moving the stopped node
// must not bring back the addresses that it has stored.
func TestMoveKeepsCorrectedPeers(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	oldHost, newHost := clitest.UniqueHost(), clitest.UniqueHost()
	s.mustSucceed(s.on(0, "member add --id node2 --host "+oldHost+" --out "+s.file(1, ""))...)
	s.stop()

	peers := func() string { return s.mustSucceed(s.on(0, "config get peers")...) }
	s.set(0, "peers", strings.Replace(peers(), oldHost+":", newHost+":", 1))
	s.mustSucceed(s.on(0, "member move --host "+clitest.UniqueHost())...)
	clitest.MustContain(t, peers(), newHost+":")
}

// No command marks a key before the cluster has formed, so an interrupted first bootstrap can be repeated.
func TestInterruptedBootstrapIsRepeatable(t *testing.T) {
	s := newSite(t, 2)
	for i := range 2 {
		s.set(i, "backup.to", "", "backup.recipient", "")
	}
	s.loseDisk(0)
	clitest.MustRemark(t, s.program, s.on(0, "bootstrap"), "member sync")
	s.startNode(0)
	awaitOutput(t, s.on(0, "bootstrap --timeout 1s"), "will start once", "exit 0") // node2 is missing
	clitest.MustContain(t, s.fails(s.on(0, "member sync")...), "has not joined a cluster")
	s.mustSucceed(s.on(0, "key export-processor --out "+s.file(0, "exported.json"))...)
	s.wantMarked(s.file(0, "exported.json"), false)
	s.wantMarked(s.file(0, processorKey), false)
	s.stop()

	s.loseDisk(0)
	s.start()
	awaitOutput(t, s.on(1, "status"), "no permission")
	awaitOutput(t, s.on(1, "bootstrap --json"), `"started": true`, "exit 0")
	s.wantMarked(s.file(1, processorKey), true)
	s.pay()
	s.stop()

	// The key of node2 protects the chain, although node1 proposes the bootstrap.
	s.loseDisk(0)
	s.loseDisk(1)
	s.start()
	awaitOutput(t, s.on(0, "status"), markedReason)
	clitest.MustContain(t, s.fails(s.on(0, "bootstrap")...), markedReason)
}
