package cli

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/internal/backup"
)

var errSlowDown = errors.New("503: please reduce your request rate")

// busyBucket stands in for the s3 module. It wraps a store, and fails to open names that contain failOpen and to list
// directories that contain failList.
type busyBucket struct {
	backup.Store
	failOpen, failList string
	// after is the number of bytes after which a read fails. If it is 0, Open itself fails.
	after int64
}

func (*busyBucket) Name() string { return "s3" }

func (b *busyBucket) OpenBucket(string, settings.ObjectStore) (backup.Store, error) { return b, nil }

func (b *busyBucket) List(ctx context.Context, dir string) ([]string, error) {
	if b.failList != "" && strings.Contains(dir, b.failList) {
		return nil, errSlowDown
	}
	return b.Store.List(ctx, dir)
}

func (b *busyBucket) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	if b.failOpen == "" || !strings.Contains(name, b.failOpen) {
		return b.Store.Open(ctx, name)
	}
	if b.after == 0 {
		return nil, errSlowDown
	}
	file, err := b.Store.Open(ctx, name)
	return struct {
		io.Reader
		io.Closer
	}{io.MultiReader(io.LimitReader(file, b.after), iotest.ErrReader(errSlowDown)), file}, err
}

// threeBackups makes three payments with a backup after each. It returns the stopped site and the backup results.
func threeBackups(t *testing.T) (s *site, runs []backup.Result) {
	t.Helper()
	s = newSite(t, 1)
	s.start()
	for range 3 {
		s.pay()
		runs = append(runs, s.backUp(0))
	}
	s.stop()
	return s, runs
}

func TestBackupReadErrorIsNotCorruption(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s, runs := threeBackups(t)
	prefix, oldest, highest := runs[0].Prefix, runs[0].State, runs[2].State
	const segment = "/000000000002-000000000002-"
	size := int64(len(s.read(highest)))
	store := s.openStore()
	s.store = "s3://busy"
	use := func(b busyBucket) {
		b.Store = store
		s.program = rootcmd.New("baton", []cmdutil.Module{&b}, chain.Ledger())
	}
	restore := func(flags ...string) []string {
		_, command := s.successor(1)
		return slices.Concat(command, []string{"--force", "listener"}, flags)
	}
	blocks := []string{"backup", "blocks", "--from", s.store + "/" + prefix, "--key", s.key}
	for name, c := range map[string]struct {
		bucket   busyBucket
		commands [][]string
	}{
		"list of states":     {busyBucket{failList: "/states"}, [][]string{s.verify(), restore()}},
		"list of segments":   {busyBucket{failList: "/blocks/"}, [][]string{s.verify(), restore(), blocks}},
		"head of any state":  {busyBucket{failOpen: oldest, after: 20}, [][]string{s.verify(), restore()}},
		"start of the state": {busyBucket{failOpen: highest}, [][]string{s.verify(), restore()}},
		"end of the state":   {busyBucket{failOpen: highest, after: size - 1}, [][]string{s.verify(), restore()}},
		"start of a segment": {busyBucket{failOpen: segment}, [][]string{s.verify(), blocks, restore("--to", "2")}},
		"rest of a segment":  {busyBucket{failOpen: segment, after: 300}, [][]string{s.verify(), blocks}},
	} {
		use(c.bucket)
		for _, command := range c.commands {
			out := s.fails(command...)
			clitest.MustContain(t, out, errSlowDown.Error(), "try again")
			for _, wrong := range []string{"damaged", "corrupt", "missing", "one of the commands above"} {
				if strings.Contains(out, wrong) {
					t.Errorf("%s: %v says %q: %s", name, command[:2], wrong, out)
				}
			}
		}
	}

	use(busyBucket{failOpen: oldest})
	clitest.MustContain(t, s.mustSucceed(restore("--force", "unread")...), highest)

	// With --to, `backup verify` reads no blocks below the state on which the replay starts.
	use(busyBucket{failOpen: segment})
	clitest.MustContain(t, s.mustSucceed(append(s.verify(), "--to", "3")...), "has the state of block 3\n")

	// If it is given a prefix, `backup blocks` does not read any state.
	use(busyBucket{failOpen: "/states", failList: "/states"})
	s.mustSucceed(blocks...)

	// A replay that cannot read a segment does not advise giving up its blocks.
	s.must(errors.Join(store.Delete(t.Context(), runs[1].State), store.Delete(t.Context(), highest)))
	use(busyBucket{failOpen: segment})
	if out := s.fails(restore()...); !strings.Contains(out, "try again") || strings.Contains(out, "--to") {
		t.Errorf("a replay with an unreadable segment says: %s", out)
	}
}

// If a backup runs while the store is being copied, the copy can contain a state but lack the blocks just below it.
// restore must report the gap, and must not promise blocks that the store lacks.
func TestRestoreOfAnIncompleteCopy(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s, runs := threeBackups(t)
	restore := func(from string) []string {
		_, command := s.successor(1)
		return append(command, "--force", "listener", "--from", s.store+"/"+from)
	}
	prefix, highest := runs[0].Prefix, runs[2].State
	segments := s.files(s.files(prefix + "/blocks")[0])
	slices.Sort(segments)

	s.must(s.openStore().Delete(t.Context(), segments[2]))
	clitest.MustContain(t, s.fails(restore(prefix)...), "lacks block 3", "--to 3")
	clitest.MustContain(t, s.mustSucceed(append(restore(prefix), "--to", "2")...), "lists files for 1 to 2")
	out := s.warns(append(restore(prefix), "--to", "3")...)
	if !strings.Contains(out, "older blocks are missing") || strings.Contains(out, "lists files") {
		t.Errorf("restore promises blocks that the store lacks:\n%s", out)
	}

	// Now the gap is at the start of the chain.
	s.must(s.openStore().Delete(t.Context(), highest))
	s.must(s.openStore().Delete(t.Context(), segments[0]))
	clitest.MustContain(t, s.fails(restore(prefix)...), "lacks block 1")
	s.mustSucceed(append(s.verify(), "--to", "2")...) // so the same rollback must succeed
	clitest.MustContain(t, s.warns(append(restore(prefix), "--to", "2")...), "lacks block 1", "the state of block 2",
		"lists files for 2 to 2", "older blocks are missing")
}

func TestBackupVerifyOpensARestoredNode(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.set(0, "object_store.region", "us-east-1")
	s.start()
	s.pay()
	s.backUp(0)
	s.stop()
	oldNode, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(s.hosts[0]), Port: 7000})
	s.must(err)
	defer oldNode.Close() //nolint:errcheck // the test is over
	scratch, dataDir := t.TempDir(), t.TempDir()
	t.Setenv("TMPDIR", scratch)
	t.Setenv("BATON_DATA_DIR", dataDir)
	clitest.MustContain(t, s.mustSucceed(s.verify()...), "is valid")

	// The backup is intact, but a binary without the s3 module could not start a node from the config in it.
	if os.Getenv(bucketEnv) == "" {
		s.program = rootcmd.New("baton", nil, chain.Ledger())
		clitest.MustContain(t, s.fails(s.verify()...), "would not start", "object_store")
	}

	for _, dir := range []string{scratch, dataDir} {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("verify has left %v in %s: %v", left, dir, err)
		}
	}
	s.must(oldNode.SetDeadline(time.Now().Add(100 * time.Millisecond)))
	if conn, err := oldNode.Accept(); err == nil {
		t.Errorf("verify has contacted the old node: %v", conn.Close())
	}
}
