package cli

import (
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
)

// If the surviving node is behind the backup, recover advises a restore instead. A copy of the cluster's directory
// simulates a machine that was down while the chain and its backups advanced.
func TestSurvivorIsOlderThanTheBackup(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.start()
	s.pay()
	s.stop()
	survivor := *s
	survivor.dir = filepath.Join(t.TempDir(), "survivor")
	s.must(exec.CommandContext(t.Context(), "cp", "-a", s.dir, survivor.dir).Run())
	s.start()
	s.pay()
	saved := s.store + "/" + s.backUp(0).State
	s.pay()
	s.stop()

	const recoverStart = "recover start --chain-id mine"
	clitest.MustContain(t, s.mustSucceed(s.on(0, "recover show")...), saved, "the disk of node1", "baton "+recoverStart)
	prefix, _, _ := strings.Cut(saved, "/states/")
	clitest.MustContain(t, s.mustSucceed(survivor.on(0, "recover show")...), "baton restore --from "+prefix+" --key")
	clitest.MustContain(t, s.fails(survivor.on(0, recoverStart)...), "restore --from "+prefix+"`", "--force stale")

	// An unmounted volume looks like a missing or an empty directory.
	for _, unmounted := range []string{filepath.Join(t.TempDir(), "missing"), t.TempDir()} {
		survivor.set(0, "backup.to", unmounted)
		clitest.MustContain(t, s.warns(survivor.on(0, "recover show")...), "could not be checked", "baton "+recoverStart)
		clitest.MustContain(t, s.fails(survivor.on(0, recoverStart+" --force stale")...), unmounted, "--force unread")
	}
	clitest.MustContain(t, s.mustSucceed(survivor.on(0, recoverStart+" --force unread")...), "was formed by node1")

	// The restore also preserves the third payment if it is given an export that contains it, for example from a
	// replica.
	blocks := filepath.Join(t.TempDir(), "blocks")
	s.mustSucceed(s.on(0, "block export --out "+blocks)...)
	next, restore := s.successor(1)
	s.mustSucceed(append(restore, "--from", prefix)...)
	s.mustSucceed(append(next.recoverCommand(0), "--from", blocks)...)
	next.start()
	next.pay()
	next.wantPaid(4)
}

// A restore can continue from a state that is later than the backup. This matters for a pruned replica, which can
// export its state but not the blocks that link that state to the backup.
func TestRestoreContinuesFromALaterState(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.start()
	s.pay()
	s.backUp(0)
	s.pay()
	s.pay()
	state, blocks := filepath.Join(t.TempDir(), "state"), filepath.Join(t.TempDir(), "blocks")
	s.mustSucceed(s.on(0, "block export --state --out "+state)...)
	s.mustSucceed(s.on(0, "block export --from 3 --out "+blocks)...)
	s.stop()

	next, restore := s.successor(1)
	s.mustSucceed(restore...)
	clitest.MustContain(t, s.fails(append(next.recoverCommand(0), "--from", blocks)...), "`block export --state`")
	s.mustSucceed(append(next.recoverCommand(0), "--from", state)...)
	next.start()
	next.pay()
	next.wantPaid(4)

	// The old directory still contains the blocks that the state skipped.
	history := filepath.Join(t.TempDir(), "history")
	s.mustSucceed(s.on(0, "block export --history --out "+history)...)
	clitest.MustContain(t, s.mustSucceed(next.on(0, "block import --in "+history)...), "all blocks and receipts")
}

// A restore would replay the blocks above the highest state, so a recovery must not discard them.
func TestRecoveryCountsBlocksAboveTheSavedState(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	s := newSite(t, 1)
	s.start()
	s.pay()
	prefix, _, _ := strings.Cut(s.backUp(0).State, "/")
	s.stop()
	s.put(prefix+"/blocks/000000000000/000000000002-000000000040-20260101T000000.000Z-node2", []byte("blocks"))
	clitest.MustContain(t, s.mustSucceed(s.on(0, "recover show")...), "blocks up to 40", "the backup of block 40")
	clitest.MustContain(t, s.fails(s.on(0, "recover start --chain-id mine")...), "blocks up to 40", "--force stale")
}

// A higher state must not replace the backup's state if their key rotations show that it belongs to a fork.
func TestRestoreRefusesALaterStateOfAFork(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for name, c := range map[string]struct {
		forkRotates bool
		want        string
	}{
		"the backup has replaced the fork's key":        {false, "block 7 is not signed"},
		"the fork has rotated below the backup's state": {true, "is on a fork"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 1)
			s.start()
			s.pay()
			s.stop()
			fork := *s
			fork.dir = filepath.Join(t.TempDir(), "fork")
			s.must(exec.CommandContext(t.Context(), "cp", "-a", s.dir, fork.dir).Run())
			s.start()
			if !c.forkRotates {
				awaitOutput(t, s.on(0, "key rotate-processor"), "exit 0")
			}
			s.pay()
			s.backUp(0)
			s.stop()
			fork.start()
			if c.forkRotates {
				awaitOutput(t, fork.on(0, "key rotate-processor"), "exit 0")
			}
			for range 6 {
				fork.pay()
			}
			state := filepath.Join(t.TempDir(), "state")
			s.mustSucceed(fork.on(0, "block export --state --out "+state)...)
			fork.stop()

			next, restore := s.successor(1)
			s.mustSucceed(restore...)
			clitest.MustContain(t, s.fails(append(next.recoverCommand(0), "--from", state)...), c.want)
		})
	}
}

// hangupGenesis sends SIGHUP to the process from the Genesis function of a logbook, which `backup verify` calls to
// install the state.
func hangupGenesis(ctx *chain.Context, g *chain.Genesis) error {
	delivered := make(chan os.Signal, 1)
	signal.Notify(delivered, syscall.SIGHUP)
	defer signal.Stop(delivered)
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		return err
	}
	<-delivered
	time.Sleep(time.Second)
	return logbookGenesis(ctx, g)
}

// SIGHUP cancels `backup verify`, so that the command can delete its temporary files.
func TestBackupVerifyStopsOnHangup(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("the test runs under nohup")
	}
	s := newSiteOf(t, newLogbook(false), 1)
	s.start("--no-supervise")
	s.pay()
	s.backUp(0)
	s.stop()
	s.mustSucceed(s.verify()...)
	s.program = logbookWithGenesis(hangupGenesis)
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	s.fails(s.verify()...)
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("the temporary directory contains %v: %v", left, err)
	}
}
