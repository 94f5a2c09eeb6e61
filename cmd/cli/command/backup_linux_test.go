package command

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/cmd/cli/internal/backup"
	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// site is a cluster whose nodes back up to one directory.
type site struct {
	t                     *testing.T
	dir                   string
	hosts                 []string
	nodes                 []*running
	payer                 string // key file
	store, key, recipient string
}

func ownHosts(n int) (hosts []string) {
	for range n {
		hosts = append(hosts, ownHost())
	}
	return hosts
}

func newSite(t *testing.T, nodes int) *site {
	t.Helper()
	tmp := t.TempDir()
	s := &site{t: t, hosts: ownHosts(nodes), payer: tmp + "/me.json", store: t.TempDir(), key: tmp + "/backup.key"}
	payer := strings.TrimSpace(good(t, "key", "new", "--out", s.payer))
	s.recipient = strings.TrimSpace(good(t, "key", "backup", "--out", s.key))
	s.dir, _ = cluster(t, "--hosts", strings.Join(s.hosts, ","), "--chain-id", "mine", "--fund", payer+"=100000")
	for i := range nodes {
		s.set(i, "backup.to", s.store, "backup.recipient", s.recipient, "backup.keep", "2")
	}
	return s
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

func (s *site) set(i int, pairs ...string) { good(s.t, append(s.on(i, "config set"), pairs...)...) }

func (s *site) on(i int, command string) []string {
	return append(strings.Fields(command), "--config", s.file(i, "config.json"))
}

func (s *site) startNode(i int, flags ...string) {
	s.nodes = append(s.nodes, start(s.t, s.file(i, "config.json"), flags...))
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

func (s *site) status(what string, ok func(api.Status) bool) api.Status {
	s.t.Helper()
	return awaitStatus(s.t, at(s.hosts[0]), what, ok)
}

func (s *site) pay() {
	s.t.Helper()
	s.status("there is a leader", func(st api.Status) bool { return st.Leader != "" })
	good(s.t, "tx", "transfer", "--api", at(s.hosts[0]), "--key", s.payer, "--to", receiver, "--amount", "1")
}

func (s *site) wantPaid(n int) {
	s.t.Helper()
	var account api.Account
	clitest.ReadJSON(s.t, good(s.t, "account", "show", receiver, "--api", at(s.hosts[0]), "--json"), &account)
	if got := account.Balances["native"]; got != fmt.Sprint(n) {
		s.t.Errorf("the chain has %s payments, want %d", got, n)
	}
}

func (s *site) backUp(p *Program, i int) (res backupResult) {
	s.t.Helper()
	clitest.ReadJSON(s.t, clitest.Good(s.t, p, s.on(i, "backup --json")...), &res)
	return res
}

// successor returns a site of new machines, and the command that writes its files.
func (s *site) successor(nodes int) (*site, []string) {
	next := *s
	next.nodes = nil
	next.hosts = ownHosts(nodes)
	next.dir = filepath.Join(s.t.TempDir(), "new")
	return &next, []string{
		"restore", "--from", s.store, "--key", s.key, "--hosts", strings.Join(next.hosts, ","), "--out", next.dir,
	}
}

func (s *site) recoverCommand(i int) []string {
	return s.on(i, "recover start --chain-id mine --restored "+filepath.Join(s.dir, restoredDir))
}

// recoverAll starts all nodes but the first one, forms the cluster there, and starts that node, too.
func (s *site) recoverAll(p *Program, flags ...string) {
	s.t.Helper()
	for i := 1; i < len(s.hosts); i++ {
		s.startNode(i, flags...)
	}
	eventually(s.t, "the other nodes answer", func() bool {
		return !slices.ContainsFunc(s.hosts[1:], func(host string) bool {
			return !strings.Contains(clitest.Good(s.t, p, s.on(0, "recover show")...), host+":7001  node")
		})
	})
	clitest.MustHave(s.t, clitest.Good(s.t, p, s.recoverCommand(0)...), "was formed by node1")
	s.startNode(0, flags...)
}

func TestRestoreAfterChangesOfKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	p, old := batonProgram(), newSite(t, 3)
	old.start()
	old.pay()
	first := old.backUp(p, 0)
	request := old.dir + "/request.json"
	until(t, old.on(0, "key rotate-processor --request "+request), "exit 0")
	good(t, "key", "grant", "--key", old.dir+"/roots/root1.json", request)
	until(t, old.on(0, "key rotate-processor --grant "+request), "exit 0")
	old.replaceKey(0, 2, "")
	until(t, old.on(2, "status"), ": 3 of 3 voters")
	old.pay()
	old.backUp(p, 1)
	old.backUp(p, 0)
	if removed := old.backUp(p, 0).Removed; !slices.Equal(removed, []string{first.Archive}) {
		t.Errorf("removed %q, want only %s", removed, first.Archive)
	}
	old.pay()
	last := old.backUp(p, 2)
	newKey := good(t, "key", "show", "--key", old.file(2, "keys/node.json"))
	clitest.MustHave(t, good(t, "backup", "verify", "--from", old.store, "--key", old.key), last.Archive, newKey[:16])
	old.stop()

	// One old node is left. It has no leader, and the id of a new node.
	old.startNode(0)
	old.status("the node answers", func(api.Status) bool { return true })
	clitest.MustHave(t, refused(t, old.on(0, "backup --timeout 2s")...), "no backup to")
	next, restore := old.successor(2)
	clitest.MustHave(t, refused(t, restore...), "an old node answers at "+old.hosts[0])
	clitest.MustHave(t, good(t, append(restore, "--force")...), fmt.Sprint("from height ", last.To+1), "the root key")
	clitest.MustHave(t, refused(t, next.recoverCommand(1)...), `"node1" at `+old.hosts[0], "move both away")
	old.stop()

	next.recoverAll(p)
	next.pay()
	next.wantPaid(4)
	for range 2 {
		if removed := next.backUp(p, 0).Removed; len(removed) > 0 {
			t.Errorf("the new cluster has removed %q", removed)
		}
	}

	// An archive of the old cluster does not hide the new one.
	_, again := old.successor(1)
	clitest.MustHave(t, refused(t, append(again, "--from", filepath.Join(old.store, last.Archive))...), "answers at")

	// The old machines have no address of the new ones. The new cluster finds and halts them.
	old.start()
	for _, host := range old.hosts {
		eventually(t, "the old node halts", func() bool { return metric(t, at(host), "baton_standby") == "1" })
	}
}

func TestRestoredFilesHaveSecretsAndBeginNoChain(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	p, old := batonProgram(), newSite(t, 1)
	gossip, phrase := strings.TrimSpace(config.NewGossipKey()), old.file(0, "phrase")
	old.must(errors.Join(os.WriteFile(phrase, []byte("open sesame"), 0o600),
		os.WriteFile(old.file(0, "s3"), []byte("the store's secret"), 0o600)))
	app := good(t, "key", "new", "--out", old.file(0, "app"), "--encrypt", "--passphrase-from", "file:"+phrase)
	good(t, "key", "encrypt", "--key", old.file(0, "keys/processor.json"), "--passphrase-from", "file:"+phrase)
	old.set(0, "raftify.encrypt", gossip, "object_store.access_key", "me", "object_store.secret_key", "file:s3",
		"keys.passphrase", "file:phrase", "keys.app", "app")
	old.start()
	old.pay()
	t.Setenv("BATON_INDEX_DATABASE", "postgres://me:password@host/db")
	m, _ := old.readArchive(old.backUp(p, 0).Archive)
	t.Setenv("BATON_INDEX_DATABASE", "")
	if bytes.Contains(m.Bundle.Config, []byte("password")) {
		t.Error("a secret of the environment is in the config")
	}
	old.stop()
	if bytes.Contains(m.Bundle.Config, []byte(gossip)) || len(m.Bundle.Files) != 2 {
		t.Errorf("the archive has the gossip key, or not two further files: %d", len(m.Bundle.Files))
	}
	before, err := p.Open(old.file(0, "config.json"))
	old.must(errors.Join(err, os.RemoveAll(old.dir)))

	next, restore := old.successor(1)
	clitest.MustHave(t, good(t, restore...), "had a passphrase")
	clitest.MustHave(t, refused(t, restore...), "name a new directory")
	after, err := p.Open(next.file(0, "config.json"))
	old.must(err)
	if after.NodeKey.Equal(before.NodeKey) || bytes.Equal(after.GossipKeys[0], before.GossipKeys[0]) {
		t.Error("the node key or the gossip key is the old one")
	}
	store, err := config.ObjectStoreOptions(after.Config, os.Getenv)
	old.must(err)
	clitest.MustHave(t, store.SecretKey, "the store's secret")
	clitest.MustHave(t, good(t, "key", "show", "--key", after.Config.Paths().AppKey), app)

	clitest.MustHave(t, refused(t, next.on(0, "bootstrap")...), "has begun already")
	next.start()
	next.status("the node waits", func(st api.Status) bool { return strings.Contains(st.Health, "or a backup") })
	next.stop()
	next.recoverAll(p)
	next.pay()
	next.wantPaid(2)
}

func (s *site) readArchive(name string) (*backup.Manifest, []byte) {
	s.t.Helper()
	data, errFile := os.ReadFile(filepath.Join(s.store, name))
	keys, errKey := batonProgram().LoadBackupKey(s.key)
	s.must(errors.Join(errFile, errKey))
	m, r, err := backup.Read(bytes.NewReader(data), keys)
	s.must(err)
	export, err := io.ReadAll(r)
	s.must(err)
	return m, export
}

func (s *site) forge(m backup.Manifest, export []byte) []byte {
	var out bytes.Buffer
	w, err := backup.NewWriter(&out, s.recipient, &m)
	s.must(err)
	_, err = w.Write(export)
	s.must(errors.Join(err, w.Close()))
	return out.Bytes()
}

func TestBadBackups(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	stamp := func() string { return metric(t, at(s.hosts[0]), "baton_backup_timestamp_seconds") }
	s.must(os.Remove(s.store))
	clitest.MustHave(t, refused(t, s.on(0, "backup")...), "mount the volume")
	if got := stamp(); got != "0" {
		t.Errorf("the metric is %q after a failed backup", got)
	}
	s.must(os.Mkdir(s.store, 0o700))
	name := s.backUp(batonProgram(), 0).Archive
	m, export := s.readArchive(name)
	if got, _ := json.Number(stamp()).Float64(); int64(got) != m.Time.Unix() {
		t.Errorf("the metric is %v after a backup at %v", got, m.Time)
	}
	s.stop()

	file, stranger := filepath.Join(s.store, name), s.key+".other"
	clitest.MustHave(t, good(t, "backup", "verify", "--from", file, "--key", s.key), "is good: blocks 1 to 1")
	good(t, "key", "backup", "--out", stranger)
	clitest.MustHave(t, refused(t, "backup", "verify", "--from", file, "--key", stranger), "another backup key")
	whole, err := os.ReadFile(file)
	s.must(err)
	if bytes.Contains(whole, []byte("genesis_file")) {
		t.Error("the config is not encrypted")
	}
	flipped, keyless := bytes.Clone(whole), *m
	flipped[len(whole)/2] ^= 1
	keyless.Bundle.Processor = config.EncodeKey(config.NewKey())
	for _, tt := range []struct {
		data []byte
		want string
	}{
		{nil, "damaged"},
		{flipped, "damaged"},
		{whole[:len(whole)-1], "damaged"},
		{s.forge(*m, export[:len(export)-1]), "truncated"},
		{s.forge(keyless, export), "forged"},
	} {
		s.must(os.WriteFile(file, tt.data, 0o600))
		clitest.MustHave(t, refused(t, "backup", "verify", "--from", file, "--key", s.key), name, tt.want)
		next, restore := s.successor(1)
		clitest.MustHave(t, refused(t, restore...), name, tt.want)
		if _, err := os.Stat(next.dir); err == nil {
			t.Errorf("restore has left files of an archive that is %s", tt.want)
		}
	}
}

// The operator wants to go back to the backup, and has left the old data directory in place.
func TestRestoreOntoOldDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	p, old := batonProgram(), newSite(t, 1)
	old.start()
	old.pay()
	old.backUp(p, 0)
	old.pay()
	old.stop()
	next, restore := old.successor(1)
	clitest.MustHave(t, good(t, restore...), "test ! -e /etc/baton/config.json && scp")
	old.must(os.Rename(old.file(0, "data"), next.file(0, "data")))
	clitest.MustHave(t, refused(t, next.recoverCommand(0)...), "with blocks up to 2", "move both away")
	old.must(os.Rename(next.file(0, "data"), old.file(0, "data")))
	next.recoverAll(p)
	next.pay()
	next.wantPaid(2)
}

// Three of five machines are lost, and the survivor on which the operator begins lacks a block.
func TestRecoverThreeOfFive(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 5)
	s.start()
	until(t, s.on(0, "status"), "5 of 5 voters")
	s.pay()
	s.stopNode(1)
	s.pay()
	s.status("node1 has the block", func(st api.Status) bool { return st.Height == 2 })
	s.stop()

	const recoverStart = "recover start --chain-id mine --lost node3,node4,node5"
	clitest.MustHave(t, refused(t, s.on(1, recoverStart)...), "no answer from node1")
	s.startNode(0)
	until(t, s.on(1, recoverStart), `"node1" at `+s.hosts[0], "has a better chain", "exit 1")
	s.stop()
	s.startNode(1)
	until(t, s.on(0, recoverStart), "Invited: node2", "Removed: node5", "from height 3 on", "exit 0")
	s.startNode(0)
	until(t, s.on(0, "status"), "RECOVERING", "Not joined yet: node2. New machines needed: 1", "`baton reinit`",
		"exit 2")
	eventually(t, "the other survivor halts", func() bool { return metric(t, at(s.hosts[1]), "baton_standby") == "1" })

	s.stopNode(0) // node2 was started first this time
	until(t, s.on(1, "reinit"), "is empty", "exit 0")
	if old, _ := filepath.Glob(s.file(1, "data.old-*/*")); len(old) == 0 {
		t.Error("the old data directory is gone")
	}
	s.startNode(1)
	until(t, s.on(0, "status"), "RECOVERING", "it is on 2. New machines needed: 1", "member add", "exit 2")
	out := filepath.Join(t.TempDir(), "new")
	until(t, s.on(0, "member add --id node3 --host "+s.hosts[2]+" --out "+out), "exit 0")
	s.nodes = append(s.nodes, start(t, filepath.Join(out, "config.json")))
	until(t, s.on(0, "status"), ": 3 of 3 voters")
	s.pay()
	s.wantPaid(3)
}

func TestRestoreOfPrunedChain(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	p, old := batonProgram(), newSite(t, 1)
	old.set(0, "retention.blocks", "1000", "state.checkpoint_blocks", "20")
	old.start()
	paid := 0
	for ; old.status("the node answers", func(api.Status) bool { return true }).Base <= 1; paid++ {
		old.pay()
	}
	res := old.backUp(p, 0)
	if res.From >= res.To {
		t.Errorf("the archive does not start at the oldest state: %+v", res)
	}
	old.stop()
	next, restore := old.successor(3)
	clitest.MustHave(t, good(t, restore...), fmt.Sprint("Lost: the blocks below ", res.From))
	next.recoverAll(p)
	next.pay()
	next.wantPaid(paid + 1)
}

// A program without an old version backs up a state, because it could not import the blocks.
func TestRestoreAfterUpgrades(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	program := func(versions ...string) *Program {
		return New("baton", allModules, chain.Renamed(chain.Ledger{}, versions)...)
	}
	old := newSite(t, 1)
	old.start("--versions", "c,b,"+chain.LedgerVersion)
	old.pay()
	for _, version := range []string{"b", "c"} {
		good(t, old.on(0, "upgrade propose --wait 2m --to "+version)...)
		old.pay()
	}
	last := program("c")
	for i, p := range []*Program{program("c", "b", chain.LedgerVersion), program("c", chain.LedgerVersion), last} {
		if res := old.backUp(p, 0); (res.From == 1) != (i == 0) {
			t.Errorf("the archive of program %d starts with block %d", i, res.From)
		}
		clitest.Good(t, p, "backup", "verify", "--from", old.store, "--key", old.key)
	}
	old.stop()
	next, restore := old.successor(2)
	clitest.Good(t, last, restore...)
	next.recoverAll(last, "--versions", "c")
	next.pay()
	next.wantPaid(4)
}
