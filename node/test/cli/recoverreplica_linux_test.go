package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/cli/clitest"
)

// newSiteWithReplica returns a site with one processor, and the config file of its replica.
func newSiteWithReplica(t *testing.T) (s *site, replica string) {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s = newSiteOf(t, batonProgram(), 1, "--replicas", "1")
	return s, filepath.Join(s.dir, "replica1", "config.json")
}

// exportAsAdvised runs the `block export` command in advice on a replica, and returns the path of the file.
func (s *site) exportAsAdvised(advice, replica string) string {
	s.t.Helper()
	command := regexp.MustCompile(`block export .*--out `).FindString(advice)
	file := filepath.Join(s.t.TempDir(), "blocks")
	s.mustSucceed(append(strings.Fields(command), file, "--config", replica)...)
	return file
}

// A running replica has payments that the only surviving processor lacks. A copy of the processor's directory
// simulates a machine that was down.
func TestSurvivorIsOlderThanAReplica(t *testing.T) {
	s, replica := newSiteWithReplica(t)
	s.set(0, "backup.to", "", "backup.recipient", "")
	s.start()
	s.pay()
	s.stop()
	node, old := filepath.Dir(s.file(0, "config.json")), filepath.Join(t.TempDir(), "old")
	s.must(exec.CommandContext(t.Context(), "cp", "-a", node, old).Run())
	s.start()
	start(t, replica)
	s.pay()
	s.pay()
	awaitOutput(t, s.on(0, "recover show"), "replica1: replica, final 3")
	s.stop()
	s.must(os.RemoveAll(node))
	s.must(os.Rename(old, node))

	recoverStart := s.on(0, "recover start --chain-id mine")
	refusal := s.fails(append(recoverStart, "--force", "stale,unread")...)
	clitest.MustContain(t, refusal, "replica replica1", "blocks up to 3", "--from 2", "--force replica")
	s.mustSucceed(append(recoverStart, "--from", s.exportAsAdvised(refusal, replica))...)
	s.start()
	s.pay()
	s.wantPaid(4)
}

// A restore onto the old address keeps the blocks of a running replica, but a rollback undoes them without asking.
func TestRestoreBesideAReplica(t *testing.T) {
	for name, rollback := range map[string]bool{"restore": false, "rollback": true} {
		t.Run(name, func(t *testing.T) {
			s, replica := newSiteWithReplica(t)
			s.start()
			start(t, replica)
			s.pay()
			s.backUp(0)
			s.pay()
			awaitOutput(t, s.on(0, "recover show"), "replica1: replica, final 2")
			s.stop()

			next := *s
			next.dir = filepath.Join(t.TempDir(), "new")
			restore := []string{"restore", "--from", s.store, "--key", s.key, "--hosts", s.hosts[0], "--out", next.dir}
			recoverStart, paid := next.recoverCommand(0), 2
			if rollback {
				s.mustSucceed(append(restore, "--to", "1")...)
			} else {
				s.mustSucceed(restore...)
				recoverStart, paid = append(recoverStart, "--from", s.exportAsAdvised(s.fails(recoverStart...), replica)), 3
			}
			s.mustSucceed(recoverStart...)
			next.start()
			next.pay()
			next.wantPaid(paid)
			if !rollback {
				awaitOutput(t, next.on(0, "recover show"), "replica1: replica, final 4") // after the key rotation
				return
			}
			status := []string{"status", "--config", replica}
			awaitOutput(t, status, "different fork", "block export")
			var out strings.Builder
			if s.program.Execute(t.Context(), status, &out, &out); strings.Contains(out.String(), "reinit") {
				t.Errorf("status advises reinit on the only copy of block 2:\n%s", &out)
			}
		})
	}
}
