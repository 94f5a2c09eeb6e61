package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/datacmd"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// fails runs a command that must exit with status 1, and returns its stderr.
func (s *site) fails(args ...string) string {
	s.t.Helper()
	code, stdout, stderr := clitest.Run(s.t, s.program, args...)
	if code != 1 {
		s.t.Errorf("baton %v: status %d, %s", args, code, stdout)
	}
	return stderr
}

// warns runs a command that must succeed with a warning, and returns its stdout followed by its stderr.
func (s *site) warns(args ...string) string {
	s.t.Helper()
	var stdout, stderr bytes.Buffer
	if code := s.program.Execute(s.t.Context(), args, &stdout, &stderr); code != 0 || stderr.Len() == 0 {
		s.t.Errorf("baton %v: status %d, %s", args, code, &stderr)
	}
	return stdout.String() + stderr.String()
}

func (s *site) openStore() backup.Store {
	store, err := s.program.OpenStore(s.store, nil)
	s.must(err)
	return store
}

func (s *site) verify() []string {
	return []string{"backup", "verify", "--from", s.store, "--key", s.key}
}

// files returns the names of the files in a directory of the store.
func (s *site) files(dir string) []string {
	names, err := s.openStore().List(s.t.Context(), dir)
	s.must(err)
	for i, name := range names {
		names[i] = dir + "/" + name
	}
	return names
}

func (s *site) read(name string) []byte {
	file, err := s.openStore().Open(s.t.Context(), name)
	s.must(err)
	data, err := io.ReadAll(file)
	s.must(errors.Join(err, file.Close()))
	return data
}

func (s *site) put(name string, data []byte) {
	s.must(s.openStore().Put(s.t.Context(), name, bytes.NewReader(data)))
}

// openState opens the highest state in the backup store.
func (s *site) openState() *backup.State {
	file, err := s.program.LoadBackupKey(s.key)
	s.must(err)
	key := backup.Key(file)
	survey, err := backup.NewSurvey(s.t.Context(), s.openStore(), key.Source)
	s.must(err)
	r, err := survey.PlanRestore(s.t.Context(), backup.RestoreOptions{Trust: backup.Trust{Key: key, Apps: s.program.Apps}})
	s.must(err)
	return r.Latest
}

// importCommand returns the command that imports the output of `backup blocks` into the first node.
func (s *site) importCommand(prefix string) []string {
	file := filepath.Join(s.t.TempDir(), "history")
	history := s.mustSucceed("backup", "blocks", "--from", s.store+"/"+prefix, "--key", s.key)
	s.must(os.WriteFile(file, []byte(history), 0o600))
	return s.on(0, "block import --in "+file)
}

func (s *site) importBlocks(prefix string) string {
	s.t.Helper()
	return s.mustSucceed(s.importCommand(prefix)...)
}

// killedStore is a backup store that simulates a killed backup process: after left complete writes, it aborts the next
// write partway through.
type killedStore struct {
	backup.Store
	left int
	kill context.CancelFunc
}

func (d *killedStore) Put(ctx context.Context, name string, r io.Reader) error {
	if d.left == 0 {
		d.kill()
		r = io.MultiReader(io.LimitReader(r, 100), iotest.ErrReader(ctx.Err()))
	}
	d.left--
	return d.Store.Put(context.WithoutCancel(ctx), name, r)
}

func TestBackupIsKilledAtEachFile(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.start()
	s.pay()
	s.backUp(0)
	node := &datacmd.BackupNode{AdminFlags: cmdutil.AdminFlags{Program: s.program.Program}}
	node.Binary = &s.program.Binary
	node.ConfigFile = s.file(0, "config.json")
	node.Timeout = time.Minute
	for written, want := range []string{"block 1,", "block 3,", "block 4,"} {
		s.pay()
		var job backup.Job
		s.must(node.Prepare(&job))
		ctx, kill := context.WithCancel(t.Context())
		job.Store = &killedStore{job.Store, written, kill}
		_, err := job.Run(ctx)
		if kill(); (err == nil) != (written == 2) {
			t.Errorf("after %d files: %v", written, err)
		}
		clitest.MustContain(t, s.mustSucceed(s.verify()...), "the state of "+want, "the blocks from 1 on")
	}

	// A run that fails to save the blocks still saves the state. Verification fails until the next run fills the gap.
	s.pay()
	s.pay()
	var job backup.Job
	s.must(node.Prepare(&job))
	job.Store = failingSegments{job.Store}
	if res, err := job.Run(t.Context()); err == nil || res.Latest.Height != 6 {
		t.Errorf("%+v: %v", res, err)
	}
	clitest.MustContain(t, s.fails(s.verify()...), "block 5 is missing", "can be restored")
	s.backUp(0)
	clitest.MustContain(t, s.mustSucceed(s.verify()...), "the state of block 6, and the blocks from 1 on")
}

// The timer must not parse the genesis file, which may be large, and a state must not be saved with another chain's.
func TestBackupWithAChangedGenesisFile(t *testing.T) {
	s := newSite(t, 1)
	s.start()
	s.pay()
	prefix := s.backUp(0).Prefix
	path := filepath.Join(s.dir, "genesis.json")
	original, err := os.ReadFile(path)
	s.must(err)

	s.must(os.WriteFile(path, nil, 0o600))
	s.pay()
	eventually(t, "a scheduled run saves block 2 in "+prefix, func() bool { // the receipt may precede the signer record
		res := s.backUp(0, "--scheduled")
		return res.Latest.To == 2 && res.Prefix == prefix
	})

	s.must(os.WriteFile(path, bytes.Replace(original, []byte(`"native"`), []byte(`"gold"`), 1), 0o600))
	clitest.MustContain(t, s.fails(s.on(0, "backup")...), "genesis.json has changed")
	clitest.MustContain(t, s.mustSucceed(s.verify()...), "the state of block 2", "saved state of block 1")
}

// failingSegments is a backup store that accepts states but fails to write block segments.
type failingSegments struct{ backup.Store }

func (f failingSegments) Put(ctx context.Context, name string, r io.Reader) error {
	if strings.Contains(name, "/blocks/") {
		return errors.New("no space")
	}
	return f.Store.Put(ctx, name, r)
}

func TestBackupWithBadFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.start()
	var runs []backup.Result
	for range 3 {
		s.pay()
		runs = append(runs, s.backUp(0))
	}
	prefix, older, highest := runs[0].Prefix, runs[1].State, runs[2].State
	restore := func(flags ...string) []string {
		_, command := s.successor(1)
		return append(append(command, "--force", "listener"), flags...)
	}

	// If the highest state is corrupt, restore names that file and reaches the same block from an older state.
	whole := s.read(highest)
	if bytes.Contains(whole, []byte("genesis_file")) {
		t.Error("the config is not encrypted")
	}
	flipped := func(at int) []byte {
		data := bytes.Clone(whole)
		data[at] ^= 1
		return data
	}
	for _, data := range [][]byte{nil, flipped(3), flipped(len(whole) / 2), whole[:len(whole)-1]} {
		s.put(highest, data)
		clitest.MustContain(t, s.warns(restore()...), highest+": ", older+" is valid", "the state of block 3")
		clitest.MustContain(t, s.fails(s.verify()...), highest+": ", "can be restored")
	}
	s.put(highest, whole)

	// A state that is higher than a more recently saved state may be forged, so restore does not select it.
	misdated := prefix + "/states/000000000099-20200101T000000.000Z-node1"
	s.put(misdated, whole)
	clitest.MustContain(t, s.fails(restore()...), "not the most recently saved", misdated)
	s.must(s.openStore().Delete(t.Context(), misdated))

	// Renaming an old state does not make it look new, and a file name that claims to cover future blocks does not stop
	// a node from saving those blocks.
	renamed := prefix + "/states/000000000099-" + time.Now().UTC().Format("20060102T150405.000Z") + "-node1"
	claim := prefix + "/blocks/000000000000/000000000004-000000009999-thief"
	s.put(renamed, s.read(runs[0].State))
	s.put(claim, nil)
	clitest.MustContain(t, s.fails(restore()...), "forged or renamed: the file contains block 1")
	s.pay()
	if res := s.backUp(0); res.Blocks != 1 || res.Latest.Height != 4 {
		t.Errorf("%+v", res)
	}
	s.must(errors.Join(s.openStore().Delete(t.Context(), renamed), s.openStore().Delete(t.Context(), claim)))

	// Unrelated files in the store cause only a warning.
	s.put(prefix+"/states/notes.txt", whole)
	clitest.MustContain(t, s.warns(s.verify()...), "is valid", "notes.txt")
	s.must(s.openStore().Delete(t.Context(), prefix+"/states/notes.txt"))

	// A corrupt segment does not prevent a restore, and a node can replace it.
	segments := s.files(s.files(prefix + "/blocks")[0])
	slices.Sort(segments)
	s.put(segments[1], s.read(segments[1])[:300])
	s.mustSucceed(restore()...)
	clitest.MustContain(t, s.fails(s.verify()...), path.Base(segments[1]), "can be restored", "--recheck")
	s.must(s.openStore().Delete(t.Context(), segments[1]))
	clitest.MustContain(t, s.fails(s.verify()...), "block 2 is missing")
	s.must(s.openStore().Delete(t.Context(), segments[0]))
	clitest.MustContain(t, s.fails(s.verify()...), "block 2 is missing") // detected even without a lower segment
	if res := s.backUp(0, "--recheck"); res.Blocks != 2 {
		t.Errorf("%+v", res)
	}
	clitest.MustContain(t, s.mustSucceed(s.verify()...), "the blocks from 1 on")

	// A segment whose content does not match its name does not hide the valid segments.
	s.put(path.Dir(segments[1])+"/000000000001-000000000009-thief", []byte("junk"))
	clitest.MustContain(t, s.fails(s.verify()...), "thief", "--to 4")
	clitest.MustContain(t, s.fails(append(s.verify(), "--to", "4")...), "thief", "can be restored")

	// The backup key determines which chain is restored.
	stranger := newSite(t, 1)
	clitest.MustContain(t, s.fails(restore("--key", stranger.key)...), "no backup of the chain that this key belongs to")
	s.newBackupKey()
	clitest.MustContain(t, s.fails(restore()...), "another backup key")
}

// awaitScheduledState repeats `backup --scheduled` until it saves a state. A busy node may not be ready at first.
func (s *site) awaitScheduledState(i int) (res backup.Result) {
	s.t.Helper()
	eventually(s.t, "a scheduled run saves a state", func() bool {
		code, stdout, _ := clitest.Run(s.t, s.program, s.on(i, "backup --scheduled --json")...)
		return code == 0 && json.Unmarshal([]byte(stdout), &res) == nil && res.State != ""
	})
	return res
}

func TestStateIsSavedAfterAChange(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.start()
	s.pay()
	s.awaitScheduledState(0)
	for name, change := range map[string]func(){
		"rotation": func() { awaitOutput(t, s.on(0, "key rotate-processor"), "exit 0") },
		"restart": func() {
			s.stop()
			s.start()
		},
	} {
		change()
		s.awaitScheduledState(0)
		s.pay()
		if res := s.backUp(0, "--scheduled"); res.State != "" {
			t.Errorf("a second state was saved after the %s", name)
		}
	}
}

func TestBackupsResumeAfterFailure(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.start()
	awaitOutput(t, s.on(0, "backup --scheduled"), "no backup is due", "exit 0")
	s.pay()
	wrong := s.store + "-mistyped"
	if bucket := os.Getenv(bucketEnv); bucket != "" {
		wrong = bucket + "-mistyped"
	}
	s.set(0, "backup.to", wrong)
	s.fails(s.on(0, "backup --scheduled")...)
	awaitOutput(t, s.on(0, "status"), "WARNING", "the last backup failed", "mistyped", "Run `baton backup`")
	awaitOutput(t, s.on(0, "doctor"), "the last backup failed")
	if got := metric(t, at(s.hosts[0]), "baton_backup_timestamp_seconds"); got != "0" {
		t.Errorf("the metric is %q after a failed backup", got)
	}

	s.set(0, "backup.to", s.store)
	first := s.awaitScheduledState(0)
	s.pay()
	awaitOutput(t, s.on(0, "status"), "OK: ", "the state of block 1, and the blocks from 1 on", "at risk: 1")
	if got, _ := json.Number(metric(t, at(s.hosts[0]), "baton_backup_timestamp_seconds")).Float64(); int64(got) !=
		first.Latest.Time/1000 {
		t.Errorf("the metric is %v after %+v", got, first)
	}

	// All files in the store are lost.
	for _, name := range append(s.files(s.files(first.Prefix + "/blocks")[0]), first.State) {
		s.must(s.openStore().Delete(t.Context(), name))
	}
	last := s.awaitScheduledState(0)
	clitest.MustContain(t, s.mustSucceed(s.verify()...), "the state of block 2, and the blocks from 1 on")

	// The backup timer has not run for two hours.
	record := adminapi.BackupRecord{State: last.State, Latest: api.Backup{Time: time.Now().Add(-2 * time.Hour).UnixMilli()}}
	s.must(admin.Client{Node: "node1", DataDir: s.file(0, "data"), Timeout: time.Minute}.RecordBackup(t.Context(), record))
	s.stop()
	s.start()
	awaitOutput(t, s.on(0, "status"), "WARNING", "is 2 h old")
	s.backUp(0)
	awaitOutput(t, s.on(0, "status"), "OK: ")

	// Blocks are saved, but no export has completed for two days.
	record.Latest.Time = time.Now().UnixMilli()
	record.StateTime = time.Now().Add(-48 * time.Hour).UnixMilli()
	s.must(admin.Client{Node: "node1", DataDir: s.file(0, "data"), Timeout: time.Minute}.RecordBackup(t.Context(), record))
	awaitOutput(t, s.on(0, "status"), "WARNING", "the latest saved state is")

	// The store does not allow files to be deleted.
	record.StateTime = time.Now().Add(-2 * time.Hour).UnixMilli()
	record.Warning = "old states cannot be deleted: access denied"
	s.must(admin.Client{Node: "node1", DataDir: s.file(0, "data"), Timeout: time.Minute}.RecordBackup(t.Context(), record))
	awaitOutput(t, s.on(0, "status"), "WARNING", record.Warning, "versioning")

	// The machine has lost its data directory. Bootstrapping must be refused, because the chain already has a backup.
	s.stop()
	s.must(os.RemoveAll(s.file(0, "data")))
	clitest.MustContain(t, s.fails(s.on(0, "bootstrap")...), "contains a backup of this chain in")
	s.set(0, "backup.to", wrong)
	clitest.MustContain(t, s.fails(s.on(0, "bootstrap")...), "cannot check whether backup.to")
}

func TestBackupWithoutTheLeadersVolume(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 3)
	s.set(0, "backup.to", filepath.Join(t.TempDir(), "unmounted"))
	s.start()
	s.pay()
	awaitOutput(t, s.on(0, "leader transfer --to node1"), "exit 0")
	awaitOutput(t, s.on(2, "status"), "3 of 3 voters") // a node that starts later would save another state
	clitest.MustContain(t, s.fails(s.on(0, "backup --scheduled")...), "mount the volume")
	s.awaitScheduledState(1)

	// The third node saves the new block, but does not save a second state.
	s.pay()
	var res backup.Result
	eventually(t, "node3 saves block 2", func() bool {
		res = s.backUp(2, "--scheduled", "--interval", "1h", "--block-interval", "0")
		return res.Blocks > 0
	})
	if states := s.files(res.Prefix + "/states"); len(states) != 1 {
		t.Errorf("the store contains the states %q", states)
	}

	// A node without a leader saves no state, even if one is due.
	s.stop()
	s.startNode(2)
	awaitOutput(t, s.on(2, "backup --scheduled --interval 0s"), "no backup is due", "exit 0")
	clitest.MustContain(t, s.mustSucceed(s.verify()...), "the state of block 2, and the blocks from 1 on", "saved state of block 1")
}

// `config check` must not access the backup store, because any access to a hung NFS mount blocks. Mounting requires
// root, so the test instead checks that removing the store's directory does not change the output.
func TestConfigCheckDoesNotAccessTheStore(t *testing.T) {
	s := newSite(t, 1)
	check := s.on(0, "config check --local")
	volume := t.TempDir()
	s.set(0, "backup.to", volume)
	_, present, warnings := baton(t, check...)
	s.must(os.Remove(volume))
	if code, missing, stderr := baton(t, check...); code != 0 || missing != present || stderr != warnings {
		t.Errorf("the output depends on the store:\n%s\n%s", present+warnings, missing+stderr)
	}
}

func TestBackupKeySecretLine(t *testing.T) {
	s := newSite(t, 1)
	want, err := s.program.LoadBackupKey(s.key)
	s.must(err)
	secret := want.Identity.String() + "\n"
	s.must(os.WriteFile(s.key, []byte(secret), 0o600))
	clitest.MustContain(t, s.fails(s.verify()...), "is missing or invalid", "key backup --genesis")

	other := filepath.Join(t.TempDir(), "other.key")
	s.mustSucceed("key", "backup", "--genesis", s.dir+"/genesis.json", "--out", other)
	data, err := os.ReadFile(other)
	s.must(err)
	first, _, _ := strings.Cut(string(data), "\n")
	s.must(os.WriteFile(s.key, []byte(secret+first), 0o600))
	got, err := s.program.LoadBackupKey(s.key)
	if err != nil || got.Source != want.Source || got.Identity.String() != want.Identity.String() {
		t.Errorf("the repaired key differs from the original: %v", err)
	}
}

func TestDoctorComparesRecipients(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 2)
	_, other := config.NewBackupKey(block.Hash{})
	s.set(1, "backup.recipient", other)
	s.start()
	const finding = "backup.recipient differs"
	awaitOutput(t, s.on(0, "doctor"), "node2 backup", finding, adminapi.BackupKeyID(other))
	s.set(1, "backup.recipient", s.recipient)
	s.mustSucceed(s.on(1, "reload")...)
	eventually(t, "doctor finds equal recipients", func() bool {
		_, stdout, _ := clitest.Run(t, s.program, s.on(0, "doctor")...)
		return strings.Contains(stdout, "node2 disk") && !strings.Contains(stdout, finding)
	})
}
