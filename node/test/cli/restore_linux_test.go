package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/client"
)

func TestRestoreAfterKeyChanges(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 3)
	old.start()
	old.pay()
	old.backUp(0)
	request := old.dir + "/request.json"
	awaitOutput(t, old.on(0, "key rotate-processor --request "+request), "exit 0")
	mustSucceed(t, "key", "grant", "--key", old.dir+"/roots/root1.json", request)
	awaitOutput(t, old.on(0, "key rotate-processor --grant "+request), "exit 0")
	old.replaceKey(0, 2, "")
	awaitOutput(t, old.on(2, "status"), ": 3 of 3 voters")
	old.pay()
	old.pay()
	last := old.backUp(2)
	newKey := mustSucceed(t, "key", "show", "--key", old.file(2, "keys/node.json"))
	clitest.MustContain(t, mustSucceed(t, "backup", "verify", "--from", old.store, "--key", old.key), last.State, newKey[:16])
	old.stop()

	// One node of the old cluster is still running. It has no leader, and its id is also the id of a new node.
	old.startNode(0)
	old.status("the node answers", func(api.Status) bool { return true })
	clitest.MustContain(t, mustFail(t, old.on(0, "backup")...), "leader")
	next, restore := old.successor(2)
	clitest.MustContain(t, mustFail(t, restore...), "an old node is listening at "+old.hosts[0])
	clitest.MustContain(t, old.warns(append(restore, "--force", "listener")...), "the root key",
		fmt.Sprint("from height ", last.Latest.Height+1))
	clitest.MustContain(t, mustFail(t, next.recoverCommand(1)...), `"node1" at `+old.hosts[0], "still has the data_dir or meta_dir of an old cluster")
	old.stop()

	next.recoverAll()
	next.pay()
	next.wantPaid(4)
	next.backUp(0)

	// The store now holds backups of both clusters. Naming the old prefix does not hide the new cluster.
	_, again := old.successor(1)
	clitest.MustContain(t, old.fails(again...), last.Prefix, next.backUp(0).Prefix, "one of the commands above")
	clitest.MustContain(t, old.fails(append(again, "--from", old.store+"/"+last.Prefix)...), "is listening at")

	// The old machines do not know the addresses of the new ones, but the new cluster finds them and halts them.
	old.start()
	for _, host := range old.hosts {
		eventually(t, "the old node halts", func() bool { return metric(t, at(host), "baton_halted") == "1" })
	}
}

func TestRestoredFilesKeepSecretsAndCannotBootstrap(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	phrase := old.file(0, "phrase")
	old.must(errors.Join(os.WriteFile(phrase, []byte("open sesame"), 0o600),
		os.WriteFile(old.file(0, "s3"), []byte("the store's secret"), 0o600)))
	app := mustSucceed(t, "key", "new", "--out", old.file(0, "app"), "--encrypt", "--passphrase-from", "file:"+phrase)
	mustSucceed(t, "key", "encrypt", "--key", old.file(0, "keys/processor.json"), "--passphrase-from", "file:"+phrase)
	old.set(0, "object_store.access_key", "me", "object_store.secret_key", "file:s3",
		"keys.passphrase", "file:phrase", "keys.app", "app")
	old.start()
	old.pay()
	t.Setenv("BATON_INDEX_DATABASE", "postgres://me:password@host/db")
	old.backUp(0)
	t.Setenv("BATON_INDEX_DATABASE", "")
	old.stop()
	var bundle provision.Bundle
	old.must(json.Unmarshal(old.openState().Files, &bundle))
	if bytes.Contains(bundle.Config, []byte("password")) {
		t.Error("a secret of the environment is in the config")
	}
	if len(bundle.Files) != 2 {
		t.Errorf("the state contains %d additional files, want 2", len(bundle.Files))
	}
	p := old.program
	before, err := p.Open(old.file(0, "config.json"))
	old.must(errors.Join(err, os.RemoveAll(old.dir)))

	next, restore := old.successor(1)
	clitest.MustRemark(t, p, restore, "had a passphrase")
	clitest.MustContain(t, mustFail(t, restore...), "choose a new directory")
	after, err := p.Open(next.file(0, "config.json"))
	old.must(err)
	if after.NodeKey.Equal(before.NodeKey) {
		t.Error("the node key is the old one")
	}
	store, err := config.ObjectStoreOptions(after.Config, os.Getenv)
	old.must(err)
	clitest.MustContain(t, store.SecretKey, "the store's secret")
	clitest.MustContain(t, mustSucceed(t, "key", "show", "--key", after.Config.Paths().AppKey), app)

	clitest.MustContain(t, mustFail(t, next.on(0, "bootstrap")...), "contains a backup of this chain in")
	next.set(0, "backup.to", "")
	clitest.MustContain(t, mustFail(t, next.on(0, "bootstrap")...), "the chain already exists")
	next.start()
	next.status("the node waits", func(st api.Status) bool { return strings.Contains(st.Health, "or a backup") })
	next.stop()
	next.recoverAll()
	next.pay()
	next.wantPaid(2)
}

// The operator wants to roll back to the backup, but has left the old data directory in place. Recovery must refuse
// until that directory is moved away.
func TestRestoreOntoOldDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.start()
	old.pay()
	old.backUp(0)
	old.pay()
	old.stop()
	next, restore := old.successor(1)
	clitest.MustContain(t, mustSucceed(t, restore...), "test ! -e /etc/baton/config.json && scp")
	old.must(os.Rename(old.file(0, "data"), next.file(0, "data")))
	clitest.MustContain(t, mustFail(t, next.recoverCommand(0)...), "with blocks up to 2", "still has the data_dir or meta_dir of an old cluster")
	old.must(os.Rename(next.file(0, "data"), old.file(0, "data")))
	next.recoverAll()
	next.pay()
	next.wantPaid(2)
}

// A single node avoids replaying its whole chain by combining the state in its backup with its own later blocks.
func TestRestoreReplacesCorruptState(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.set(0, "state.checkpoint_blocks", "1")
	old.start()
	old.pay()
	old.pay()
	saved := old.backUp(0)
	old.pay()
	old.pay()
	old.stop()
	data := old.file(0, "data")
	storetest.Edit(t, vfs.Default, data, func(db *pebble.DB) error {
		return db.DeleteRange([]byte{'n'}, []byte{'n' + 1}, pebble.Sync) // all state nodes
	})
	next, restore := old.successor(1)
	mustSucceed(t, restore...)
	clitest.MustContain(t, mustSucceed(t, append(next.recoverCommand(0), "--from", data)...), "from height 5 on")
	next.start()
	next.pay()
	next.wantPaid(5)
	clitest.MustContain(t, next.importBlocks(saved.Prefix), "this node has all blocks and receipts")
}

// After upgrades, a restore requires only the code for the chain's current version.
func TestRestoreAfterUpgrades(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	program := func(versions ...string) *rootcmd.CLI {
		return rootcmd.New("baton", cmdutil.Registered(), chain.Renamed(chain.Ledger(), versions)...)
	}
	old := newSite(t, 1)
	old.start("--versions", "c,b,"+chain.LedgerVersion)
	old.pay()
	for _, version := range []string{"b", "c"} {
		mustSucceed(t, old.on(0, "upgrade propose --wait 2m --to "+version)...)
		old.pay()
	}
	old.backUp(0)
	old.stop()
	for _, hosts := range []int{1, 2} { // a rehearsal uses one host, with no peer to fetch anything from
		next, restore := old.successor(hosts)
		clitest.MustContain(t, next.fails(restore...), "the chain runs c", "install the newer binary")
		next.program = program("c")
		next.mustSucceed(next.verify()...)
		next.mustSucceed(restore...)
		next.recoverAll("--versions", "c")
		next.pay()
		next.wantPaid(4)
		next.stop()
	}
}

// Recovery from the loss of two data disks still works if a release has changed the Genesis function since block 0.
func TestRecoveryAfterChangedGenesis(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSiteOf(t, newLogbook(false), 3)
	s.start("--no-supervise")
	awaitOutput(t, s.on(0, "status"), "3 of 3 voters")
	s.pay()
	s.stop()
	s.program = logbookWithGenesis(revisedGenesis)
	for _, i := range []int{1, 2} {
		s.must(os.RemoveAll(s.file(i, "data")))
		s.startNode(i, "--no-supervise")
	}
	s.awaitOthers()
	clitest.MustContain(t, s.fails(s.on(0, "recover start --chain-id mine")...), "no state of this chain")
	s.mustSucceed(s.on(0, "recover start --chain-id mine --force unread")...)
	s.startNode(0, "--no-supervise")
	s.pay()
	s.wantPaid(2)
}

// revisedGenesis writes a different entry than logbookGenesis.
func revisedGenesis(ctx *chain.Context, _ *chain.Genesis) error {
	return ctx.Set([]byte("first"), []byte("revised page"))
}

// If the Genesis function changes between init and bootstrap, no node could execute block 1, so bootstrap must fail.
func TestNoBootstrapAfterChangedGenesis(t *testing.T) {
	s := newSiteOf(t, newLogbook(false), 1)
	s.program = logbookWithGenesis(revisedGenesis)
	s.start("--no-supervise")
	s.status("the node waits", func(st api.Status) bool { return strings.Contains(st.Health, "no permission") })
	clitest.MustContain(t, s.fails(s.on(0, "bootstrap")...), "no longer produces the state")
	clitest.MustContain(t, s.warns(s.on(0, "config check --local")...), "Genesis function does not produce")

	s.stop()
	s.must(os.RemoveAll(s.file(0, "data")))
	s.setBlockZero("")
	s.start("--no-supervise")
	s.status("the node waits", func(st api.Status) bool { return strings.Contains(st.Health, "no permission") })
	s.mustSucceed(s.on(0, "bootstrap")...)
	s.pay()
}

// setBlockZero replaces the "block0" section of the genesis file, or deletes it if section is empty.
func (s *site) setBlockZero(section string) {
	var fields map[string]json.RawMessage
	data, err := os.ReadFile(s.dir + "/genesis.json")
	s.must(err)
	s.must(json.Unmarshal(data, &fields))
	if fields["block0"] = json.RawMessage(section); section == "" {
		delete(fields, "block0")
	}
	data, err = json.Marshal(fields)
	s.must(err)
	s.must(os.WriteFile(s.dir+"/genesis.json", data, 0o600))
}

// If the genesis file has no block0 section and the Genesis function has changed, only the data directory still knows
// block 0. `config check` must then derive the correct section from it.
func TestBlockZeroSectionAfterChangedGenesis(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSiteOf(t, newLogbook(false), 1)
	files, err := s.program.Open(s.file(0, "config.json"))
	s.must(err)
	record := files.Genesis.BlockZero
	want, check := `"block0": `+record.String(), s.on(0, "config check")
	s.setBlockZero("")
	s.start("--no-supervise")
	s.pay()
	clitest.MustContain(t, s.warns(check...), want)
	s.stop()

	s.program = logbookWithGenesis(revisedGenesis)
	s.start("--no-supervise")
	s.pay()
	if out := s.warns(check...); strings.Contains(out, "state_root") || !strings.Contains(out, "cannot confirm") {
		t.Errorf("on a running node: %s", out)
	}
	_, log := s.nodes[0].wait(t)
	s.nodes = nil
	clitest.MustContain(t, log, "no valid block0 section", record.StateRoot.String())
	clitest.MustContain(t, s.warns(check...), want)

	record.StateRoot[0]++
	s.setBlockZero(record.String())
	for _, command := range [][]string{check, s.on(0, "run --no-supervise")} {
		if out := s.fails(command...); !strings.Contains(out, want) || strings.Contains(out, "reinit") {
			t.Errorf("%v with a wrong section: %s", command, out)
		}
	}
}

// Editing the genesis file invalidates its block0 section. `config check` prints the new section, and a restore writes
// it.
func TestEditedGenesisFile(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSite(t, 1)
	old.must(replace(old.dir+"/genesis.json", `"chain_id"`, `"tx_accesses": 5000, "chain_id"`))
	old.newBackupKey()
	var report struct{ Warnings []string }
	clitest.ReadJSON(t, old.mustSucceed(old.on(0, "config check --local --json")...), &report)
	old.start()
	old.pay()
	old.backUp(0)
	old.stop()

	next, restore := old.successor(1)
	next.mustSucceed(restore...)
	files, err := next.program.Open(next.file(0, "config.json"))
	next.must(err)
	record, err := json.Marshal(files.Genesis.BlockZero)
	next.must(err)
	clitest.MustContain(t, strings.Join(report.Warnings, "\n"), `"block0": `+string(record))
}

// newLogbook returns a ledger with an additional message that emits an event. If fixed is set, it simulates a bad bug
// fix: that message and the Genesis function both panic.
func newLogbook(fixed bool) *rootcmd.CLI {
	write := chain.On("write", func(ctx *chain.Context, _ struct{}) error {
		if fixed {
			panic("an old block is executed")
		}
		return ctx.Emit("written", nil)
	})
	app := chain.App{
		Name: "logbook", Version: "1", Genesis: logbookGenesis, Handlers: chain.Handlers{chain.Transfers(), write},
	}
	if fixed {
		app.Genesis = func(*chain.Context, *chain.Genesis) error { panic("the genesis is executed") }
	}
	return rootcmd.New("baton", cmdutil.Registered(), app)
}

func logbookGenesis(ctx *chain.Context, _ *chain.Genesis) error {
	return ctx.Set([]byte("first"), []byte("page"))
}

// logbookWithGenesis returns a logbook with a different Genesis function.
func logbookWithGenesis(genesis func(*chain.Context, *chain.Genesis) error) *rootcmd.CLI {
	p := newLogbook(false)
	p.Apps[0].Genesis = genesis
	return p
}

// write sends a logbook transaction and returns its receipt.
func (s *site) write() (r api.Receipt) {
	s.t.Helper()
	clitest.ReadJSON(s.t, s.mustSucceed("tx", "write", "--api", at(s.hosts[0]), "--key", s.payer, "--json"), &r)
	if len(r.Events) == 0 {
		s.t.Errorf("the receipt has no event: %+v", r)
	}
	return r
}

func TestRestoreRunsNoApplicationCode(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	old := newSiteOf(t, newLogbook(false), 1)
	old.set(0, "retention.period", "24h")
	old.start("--no-supervise") // a worker process would run baton instead of the logbook
	old.pay()
	var receipts []api.Receipt
	var load sync.WaitGroup
	load.Go(func() {
		for range 40 {
			receipts = append(receipts, old.write())
		}
	})
	for range 2 {
		old.backUp(0)
	}
	load.Wait()
	saved := old.backUp(0)
	old.stop()

	next, restore := old.successor(3)
	next.program = newLogbook(true)
	clitest.MustContain(t, next.mustSucceed(restore...), "backup blocks --from "+old.store)
	clitest.MustContain(t, next.mustSucceed(next.on(1, "config get retention.period")...), "24h")
	next.mustSucceed(next.on(1, "config check --local")...)
	next.recoverAll("--no-supervise")
	next.pay()
	next.wantPaid(2)
	clitest.MustContain(t, next.importBlocks(saved.Prefix), "imported 40 blocks", "all blocks and receipts")
	for _, host := range next.hosts {
		eventually(t, "each node has the old blocks", func() bool {
			return metric(t, at(host), "baton_base_height") == "1"
		})
		reader, err := client.New([]string{at(host)}, client.Options{})
		next.must(err)
		t.Cleanup(reader.Close)
		for _, want := range receipts {
			if got, err := reader.Receipt(t.Context(), want.Hash); err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("%s has %+v for %+v: %v", host, got, want, err)
			}
		}
	}
	eventually(t, "the new prefix has all blocks", func() bool { return next.backUp(1).Latest.From == 1 })
}

// The operator rolls back to yesterday's state, and later restores the resulting cluster from its own backup. That
// backup's prefix lacks the blocks of the original cluster, so they have to be imported from the original prefix.
func TestRestoreOfAnOlderState(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	first := newSite(t, 1)
	first.start()
	first.pay()
	first.pay()
	yesterday := first.backUp(0)
	first.pay()
	first.pay()
	first.backUp(0)
	first.stop()

	second, restore := first.successor(1)
	state := first.store + "/" + yesterday.State
	clitest.MustContain(t, first.fails(append(restore, "--from", state)...), "inside a prefix", "--to")
	second.mustSucceed(append(restore, "--to", "2")...)
	second.recoverAll()
	second.pay()
	second.wantPaid(3)
	later := second.backUp(0)
	second.stop()

	third, restore := second.successor(1)
	clitest.MustContain(t, third.warns(append(restore, "--from", first.store+"/"+later.Prefix)...),
		"older blocks are missing")
	third.recoverAll()
	third.pay()
	clitest.MustContain(t, third.fails(third.importCommand(yesterday.Prefix)...), "nothing in the input links to block")
	clitest.MustContain(t, third.importBlocks(later.Prefix), "still lacks the blocks below 2")
	clitest.MustContain(t, third.mustSucceed(third.on(0, "block accept-loss")...), "below block 2 is incomplete")
	clitest.MustContain(t, third.importBlocks(yesterday.Prefix), "imported 1 block", "all blocks")
	third.wantPaid(4)

	// The chain exported from a restored node can still be executed from block 1.
	export := filepath.Join(t.TempDir(), "export")
	third.stop()
	third.mustSucceed(third.on(0, "block export --out "+export)...)
	third.must(os.RemoveAll(third.file(0, "data")))
	third.mustSucceed(third.on(0, "recover start --chain-id mine --from "+export)...)
	third.start()
	third.pay()
	third.wantPaid(5)
}

// An attacker with a copy of a node's files and write access to the backup store saves a forged state. Once the
// processor key has been rotated, restore must refuse that state.
func TestRestoreRefusesAForgedState(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, byRoot := range map[string]bool{"after a rotation": false, "after the steps for a leak": true} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 1)
			s.start()
			s.pay()
			s.backUp(0)
			s.stop()
			attacker := *s
			attacker.dir = filepath.Join(t.TempDir(), "copy")
			s.must(exec.CommandContext(t.Context(), "cp", "-a", s.dir, attacker.dir).Run())
			s.start()
			if request := s.dir + "/request.json"; byRoot {
				s.newBackupKey()
				awaitOutput(t, s.on(0, "key rotate-processor --request "+request), "exit 0")
				s.mustSucceed("key", "grant", "--key", s.dir+"/roots/root1.json", request)
				awaitOutput(t, s.on(0, "key rotate-processor --grant "+request), "exit 0")
			} else {
				awaitOutput(t, s.on(0, "key rotate-processor"), "exit 0")
			}
			honest := s.backUp(0)
			s.stop()
			attacker.start()
			for range 3 {
				attacker.pay()
			}
			forged := attacker.backUp(0)
			attacker.stop()

			_, restore := attacker.successor(1)
			restore = append(restore, "--from", s.store+"/"+forged.Prefix)
			clitest.MustContain(t, s.fails(restore...), forged.State, "an attacker may have created the backup")
			s.mustSucceed(append(restore, "--force", "key")...)
			next, restore := s.successor(1)
			restore = append(restore, "--from", s.store+"/"+honest.Prefix)
			if !byRoot { // the attacker's blocks are under the same prefix
				clitest.MustContain(t, s.fails(restore...), "block 3 is not signed", "--to 2")
			} else { // the attacker's prefix is longer, which must not prevent a restore of the genuine prefix
				_, latest := s.successor(1)
				latest = append(latest, "--from", s.store+"/"+honest.Prefix)
				clitest.MustContain(t, s.fails(latest...), "after a leak", "--force undone")
				s.mustSucceed(append(latest, "--force", "undone")...)
			}
			// The list of undone transactions cannot include the attacker's blocks, and says so.
			clitest.MustContain(t, s.warns(append(restore, "--to", "2")...), "warning: "+forged.Prefix)
			clitest.MustContain(t, s.mustSucceed(next.on(0, "config get backup.recipient")...), s.recipient)
		})
	}
}

// A restore keeps the records of the payments that it keeps, and forgets the records of the payments that it loses.
// Repeating both orders therefore pays each of them once.
func TestRestoreKeepsKeysWithTheirPayments(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	payOnce := func(s *site, key string) (record api.KeyRecord) {
		t.Helper()
		s.status("there is a leader", func(st api.Status) bool { return st.Leader != "" })
		clitest.ReadJSON(t, mustSucceed(t, "tx", "transfer", "--api", at(s.hosts[0]), "--key", s.payer, "--to", receiver,
			"--amount", "1", "--idempotency-key", key, "--json"), &record)
		return record
	}
	old := newSite(t, 1)
	old.start()
	kept := payOnce(old, "kept")
	old.backUp(0)
	lost := payOnce(old, "lost")
	old.stop()

	next, restore := old.successor(1)
	next.mustSucceed(restore...)
	next.recoverAll()
	if again := payOnce(next, "kept"); again != kept {
		t.Errorf("the record was %+v before the restore, and is %+v after it", kept, again)
	}
	next.wantPaid(1)
	if again := payOnce(next, "lost"); again.Hash == lost.Hash {
		t.Errorf("the restored chain has the record of a lost payment: %+v", again)
	}
	next.wantPaid(2)
}
