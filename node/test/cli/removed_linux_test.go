package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// newSiteWithoutBackups starts a cluster whose only evidence of a later history is its running members.
func newSiteWithoutBackups(t *testing.T, nodes int) *site {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, nodes)
	for i := range nodes {
		s.set(i, "backup.to", "", "backup.recipient", "")
	}
	s.start()
	s.pay()
	for i := range nodes {
		s.awaitVoter(i)
	}
	return s
}

func (s *site) awaitVoter(i int) {
	s.t.Helper()
	awaitOutput(s.t, s.on(i, fmt.Sprint("check --voter node", i+1)), "exit 0")
}

func (s *site) peers(i int) string { return s.mustSucceed(s.on(i, "config get peers")...) }

// syncUntilDropped repeats the timer's `member sync` on node i until its config no longer contains host.
func (s *site) syncUntilDropped(i int, host string) {
	s.t.Helper()
	eventually(s.t, fmt.Sprintf("node%d drops %s", i+1, host), func() bool {
		baton(s.t, s.on(i, "member sync --scheduled")...)
		return !strings.Contains(s.peers(i), host+":")
	})
}

// node3 is removed while it is down, and all the members that it knows are replaced later. Their successors have never
// had its address in their configs, but still find it, so it cannot form a second cluster (F1).
func TestRemovedMachineCannotBeRecovered(t *testing.T) {
	s := newSiteWithoutBackups(t, 3)
	s.stopNode(2)
	awaitOutput(t, s.on(0, "member remove --force --id node3"), "exit 0")
	for i := 3; i < 5; i++ {
		s.addNode(0)
		s.awaitVoter(i)
	}
	eventually(t, "node4 has learned node3's address from the others", func() bool {
		stored, _ := os.ReadFile(s.file(3, "node4.former.json"))
		return strings.Contains(string(stored), s.hosts[2]+":")
	})
	for i := range 2 {
		awaitOutput(t, s.on(3, fmt.Sprint("member remove --id node", i+1)), "exit 0")
		s.stopNode(i)
	}
	for i := 3; i < 5; i++ {
		awaitOutput(t, s.on(i, "member sync"), "exit 0")
		s.stopNode(i)
		s.restartNode(i)
	}
	s.awaitVoter(3)

	refusal := s.fails(s.on(2, "recover start --chain-id mine --lost node1,node2")...)
	clitest.MustContain(t, refusal, "belongs to a cluster that has a leader")
	s.restartNode(2)
	awaitOutput(t, s.on(2, "status"), "REMOVED")
	awaitOutput(t, s.on(3, "status"), "2 of 2 voters")
}

// An earlier release has removed node3, so only node2's config still contains its address.
func TestSyncKeepsUnwatchedAddress(t *testing.T) {
	s := newSiteWithoutBackups(t, 3)
	s.stopNode(2)
	awaitOutput(t, s.on(0, "member remove --force --id node3"), "exit 0")
	awaitOutput(t, s.on(1, "status"), "outdated for node3")
	for i := range 2 {
		s.stopNode(i)
		s.must(os.Remove(s.file(i, fmt.Sprintf("node%d.former.json", i+1))))
	}
	clitest.MustContain(t, s.warns(s.on(1, "member sync")...), "restart the node")
	clitest.MustContain(t, s.peers(1), s.hosts[2]+":")

	s.restartNode(0)
	s.restartNode(1)
	s.syncUntilDropped(1, s.hosts[2])
	clitest.MustContain(t, string(s.readFile(s.file(1, "node2.former.json"))), s.hosts[2]+":")
}

// The timer's run adds members and follows a move, but leaves a hand-edited address and a stopped node alone.
func TestScheduledSync(t *testing.T) {
	s := newSiteWithoutBackups(t, 3)
	edited := clitest.UniqueHost()
	s.set(1, "peers", strings.Replace(s.peers(1), s.hosts[0]+":", edited+":", 1))
	oldHost := s.hosts[2]
	s.hosts[2] = clitest.UniqueHost()
	awaitOutput(t, s.on(2, "member move --host "+s.hosts[2]), "exit 0")
	s.stopNode(2)
	s.restartNode(2)
	s.addNode(0)
	s.awaitVoter(3)
	s.syncUntilDropped(1, oldHost)
	clitest.MustContain(t, s.peers(1), edited+":", s.hosts[2]+":", s.hosts[3]+":")
	s.wantMarked(s.file(1, processorKey), true)

	// To move all machines back, the operator enters an address that the cluster has given up.
	s.stopNode(2)
	awaitOutput(t, s.on(1, "status"), "3 of 4 voters")
	s.set(1, "peers", strings.Replace(s.peers(1), s.hosts[2]+":", oldHost+":", 1))
	s.must(os.Remove(s.file(2, processorKey))) // a run that did anything on the stopped node would warn
	eventually(t, "node2 sees that node3 is down", func() bool {
		var st api.Status
		_, stdout, _ := baton(t, s.on(1, "status --json")...)
		clitest.ReadJSON(t, stdout, &st)
		return slices.ContainsFunc(st.Members, func(m api.Member) bool { return m.ID == "node3" && !m.Alive })
	})
	for _, i := range []int{1, 2} {
		if got := s.mustSucceed(s.on(i, "member sync --scheduled")...); got != "" {
			t.Errorf("node%d: %s", i+1, got)
		}
	}
}

// The timer also runs on replicas, and before a node has joined.
func TestScheduledSyncWithoutMember(t *testing.T) {
	dir, _ := cluster(t, "--replicas", "1")
	configs, _ := filepath.Glob(filepath.Join(dir, "*", "config.json"))
	if len(configs) != 4 {
		t.Fatalf("got the configs %v, want three processors and a replica", configs)
	}
	for _, file := range configs {
		if got := mustSucceed(t, "member", "sync", "--scheduled", "--config", file); got != "" {
			t.Errorf("%s: %s", file, got)
		}
	}
}
