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
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/internal/backup"
)

// site is a test cluster whose nodes share one backup store.
type site struct {
	t                     *testing.T
	program               *rootcmd.CLI
	dir                   string
	hosts                 []string
	nodes                 []*running
	payer                 string // key file
	store, key, recipient string
}

func uniqueHosts(n int) (hosts []string) {
	for range n {
		hosts = append(hosts, clitest.UniqueHost())
	}
	return hosts
}

// bucketEnv is the environment variable that makes sites back up to a bucket, given as s3://BUCKET. Package s3test sets
// it to run these tests against a real server.
const bucketEnv = "BATON_TEST_BUCKET"

func newSite(t *testing.T, nodes int) *site {
	t.Helper()
	return newSiteOf(t, batonProgram(), nodes)
}

func newSiteOf(t *testing.T, p *rootcmd.CLI, nodes int, initFlags ...string) *site {
	t.Helper()
	tmp := t.TempDir()
	s := &site{t: t, program: p, hosts: uniqueHosts(nodes), dir: tmp + "/cluster", payer: tmp + "/me.json"}
	s.store = t.TempDir()
	if bucket := os.Getenv(bucketEnv); bucket != "" {
		s.store = bucket + s.store
	}
	payer := strings.TrimSpace(s.mustSucceed("key", "new", "--out", s.payer))
	s.mustSucceed(append([]string{
		"init", "--out", s.dir, "--hosts", strings.Join(s.hosts, ","), "--chain-id", "mine", "--fund", payer + "=100000",
	}, initFlags...)...)
	s.newBackupKey()
	return s
}

// newBackupKey generates a backup key and configures all nodes to use it.
func (s *site) newBackupKey() {
	s.key = filepath.Join(s.t.TempDir(), "backup.key")
	s.recipient = strings.TrimSpace(s.mustSucceed("key", "backup", "--genesis", s.dir+"/genesis.json", "--out", s.key))
	for i := range s.hosts {
		s.set(i, "backup.to", s.store, "backup.recipient", s.recipient)
	}
}

func (s *site) mustSucceed(args ...string) string {
	s.t.Helper()
	return clitest.MustSucceed(s.t, s.program, args...)
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) file(i int, name string) string {
	return filepath.Join(s.dir, fmt.Sprint("node", i+1), name)
}

func (s *site) set(i int, pairs ...string) { s.mustSucceed(append(s.on(i, "config set"), pairs...)...) }

func (s *site) on(i int, command string) []string {
	return append(strings.Fields(command), "--config", s.file(i, "config.json"))
}

func (s *site) startNode(i int, flags ...string) {
	s.nodes = append(s.nodes, startProgram(s.t, s.program, s.file(i, "config.json"), flags...))
	s.t.Cleanup(s.stop)
}

func (s *site) start(flags ...string) {
	for i := range s.hosts {
		s.startNode(i, flags...)
	}
}

func (s *site) stop() {
	for _, n := range s.nodes {
		n.stop()
	}
	for _, n := range s.nodes {
		if _, log := n.wait(s.t); s.t.Failed() {
			s.t.Log(log)
		}
	}
	s.nodes = nil
}

func (s *site) status(what string, ok func(api.Status) bool) {
	s.t.Helper()
	awaitStatus(s.t, at(s.hosts[0]), what, ok)
}

func (s *site) pay() {
	s.t.Helper()
	s.status("there is a leader", func(st api.Status) bool { return st.Leader != "" })
	mustSucceed(s.t, "tx", "transfer", "--api", at(s.hosts[0]), "--key", s.payer, "--to", receiver, "--amount", "1")
}

func (s *site) wantPaid(n int) {
	s.t.Helper()
	var account api.Account
	clitest.ReadJSON(s.t, mustSucceed(s.t, "account", "show", receiver, "--api", at(s.hosts[0]), "--json"), &account)
	if got := account.Balances["native"]; got != fmt.Sprint(n) {
		s.t.Errorf("the chain has %s payments, want %d", got, n)
	}
}

func (s *site) backUp(i int, flags ...string) (res backup.Result) {
	s.t.Helper()
	clitest.ReadJSON(s.t, s.mustSucceed(append(s.on(i, "backup --json"), flags...)...), &res)
	return res
}

// successor returns a site with new hosts, and the `restore` command that creates its files from the backup.
func (s *site) successor(nodes int) (*site, []string) {
	next := *s
	next.nodes = nil
	next.hosts = uniqueHosts(nodes)
	next.dir = filepath.Join(s.t.TempDir(), "new")
	return &next, []string{
		"restore", "--from", s.store, "--key", s.key, "--hosts", strings.Join(next.hosts, ","), "--out", next.dir,
	}
}

func (s *site) recoverCommand(i int) []string {
	return s.on(i, "recover start --chain-id mine --restored "+filepath.Join(s.dir, "restored"))
}

// recoverAll starts every node except the first, runs `recover start` on the first node, and then starts it too.
func (s *site) recoverAll(flags ...string) {
	s.t.Helper()
	for i := 1; i < len(s.hosts); i++ {
		s.startNode(i, flags...)
	}
	s.awaitOthers()
	clitest.MustContain(s.t, s.mustSucceed(s.recoverCommand(0)...), "was formed by node1")
	s.startNode(0, flags...)
}

// awaitOthers waits until all other nodes respond to the first one.
func (s *site) awaitOthers() {
	s.t.Helper()
	eventually(s.t, "the other nodes answer", func() bool {
		var stdout, stderr strings.Builder // stderr may warn of an empty backup store
		if code := s.program.Execute(s.t.Context(), s.on(0, "recover show"), &stdout, &stderr); code != 0 {
			s.t.Fatalf("recover show: status %d, %s", code, &stderr)
		}
		return !slices.ContainsFunc(s.hosts[1:], func(host string) bool {
			return !strings.Contains(stdout.String(), host+":7000  node")
		})
	})
}

// Three of five machines are lost. The operator first tries to recover on the survivor that lacks a block, and is
// directed to the other survivor.
func TestRecoverThreeOfFive(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 5)
	s.start()
	awaitOutput(t, s.on(0, "status"), "5 of 5 voters")
	s.pay()
	s.stopNode(1)
	s.pay()
	s.status("node1 has the block", func(st api.Status) bool { return st.Height == 2 })
	s.stop()

	const recoverStart = "recover start --chain-id mine --lost node3,node4,node5 --force unread" // no backup
	clitest.MustContain(t, mustFail(t, s.on(1, recoverStart)...), "no response from node1")
	s.startNode(0)
	awaitOutput(t, s.on(1, recoverStart), `"node1" at `+s.hosts[0], "has a better chain", "exit 1")
	s.stop()
	s.startNode(1)
	awaitOutput(t, s.on(0, recoverStart), "Invited: node2", "Removed: node5", "from height 3 on", "exit 0")
	s.startNode(0)
	awaitOutput(t, s.on(0, "status"), "RECOVERING", "Not joined yet: node2. New machines needed: 1", "`baton reinit`",
		"exit 2")
	eventually(t, "the other survivor halts", func() bool { return metric(t, at(s.hosts[1]), "baton_halted") == "1" })

	s.stopNode(0) // node2 was started first this time
	awaitOutput(t, s.on(1, "reinit"), "is empty", "exit 0")
	if old, _ := filepath.Glob(s.file(1, "data.old-*/*")); len(old) == 0 {
		t.Error("the old data directory is gone")
	}
	s.startNode(1)
	awaitOutput(t, s.on(0, "status"), "RECOVERING", "voters so far: 2. New machines needed: 1", "member add", "exit 2")
	out := filepath.Join(t.TempDir(), "new")
	awaitOutput(t, s.on(0, "member add --id node3 --host "+s.hosts[2]+" --out "+out), "exit 0")
	s.nodes = append(s.nodes, start(t, filepath.Join(out, "config.json")))
	awaitOutput(t, s.on(0, "status"), ": 3 of 3 voters")
	s.pay()
	s.wantPaid(3)
}
