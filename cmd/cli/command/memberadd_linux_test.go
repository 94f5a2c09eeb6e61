package command

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
)

// stopNode stops node i of a site that has started all of its nodes.
func (s *site) stopNode(i int) {
	s.t.Helper()
	code, log := s.nodes[i].wait(s.t)
	s.nodes[i].code <- code // the end of the test waits for all nodes again
	if code != 0 {
		s.t.Fatalf("status %d, log:\n%s", code, log)
	}
}

// startAgain starts node i after stopNode.
func (s *site) startAgain(i int) { s.nodes[i] = start(s.t, s.file(i, "config.json")) }

// A single voter gets two new machines before the first one starts. They have the ids and the addresses of removed
// nodes, crosswise. A recovery leaves such a cluster.
func TestAddInThePlaceOfRemovedNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	s.start()
	until(t, s.on(0, "status"), "OK: 3 of 3 voters")
	s.pay()
	add := func(i int, host string) []string {
		return s.on(0, fmt.Sprintf("member add --id node%d --host %s --out %s", i+1, host, s.file(i, "")))
	}
	until(t, add(1, ownHost()), "node2 is a member", "member replace", "exit 1")
	until(t, add(3, s.hosts[1]), "node2 has the address", "HOST:PORT", "exit 1")
	for i := 2; i > 0; i-- {
		id := fmt.Sprint("node", i+1)
		eventually(t, id+" is removed", func() bool {
			code, _, _ := baton(t, s.on(0, "member remove --force --id "+id)...)
			return code == 0
		})
		s.stopNode(i)
		s.must(os.RemoveAll(s.file(i, "")))
	}

	// The second command stands for the repetition after a lost answer.
	until(t, add(1, s.hosts[2]), "node2 may join", "exit 0")
	s.must(os.RemoveAll(s.file(1, "")))
	until(t, add(1, s.hosts[2]), "node2 may join", "exit 0")
	until(t, add(2, s.hosts[1]), "node3 may join", "exit 0")
	s.startAgain(2)
	s.startAgain(1)
	until(t, s.on(0, "status"), "OK: 3 of 3 voters")
	s.pay()
	s.wantPaid(2)
}

// The leader refuses the key here, because its address is too long for an admission.
func TestFailedAddLeavesNoFiles(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	out := filepath.Join(t.TempDir(), "node2")
	long := strings.Repeat("abcdefghi.", 25) + "org"
	clitest.MustHave(t, refused(t, s.on(0, "member add --id node2 --out "+out+" --host "+long)...), "may be repeated")
	until(t, s.on(0, "member add --id node2 --out "+out+" --host "+ownHost()), "node2 may join", "exit 0")
}
