package backup

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// forgedName returns the name of a directory for the chain and its backup key, with any term and lineage.
func (c *testChain) forgedName(term, parent uint64, kept block.Height) string {
	forged := c.fork(c.node)
	forged.formed, forged.lineage = term, adminapi.Lineage{Parent: parent, Kept: kept}
	return forged.prefix()
}

// forgeDir creates an empty directory whose name claims that it continues the first cluster.
func (c *testChain) forgeDir(term uint64, kept block.Height) (prefix string) {
	prefix = c.forgedName(term, 0, kept)
	must(c.t, CreatePrefix(c.t.Context(), c.store, prefix))
	return prefix
}

func (c *testChain) removeDir(prefix string) { must(c.t, os.RemoveAll(c.store.path(prefix))) }

// Repeating an old restore command must not drop the payments of the cluster that it has formed.
func TestLaterClusterIsNotDropped(t *testing.T) {
	first := savedAtTwo(t)
	second := first.successor(1)
	must(t, CreatePrefix(t.Context(), first.store, second.prefix()))
	first.wantRestored(toLast, 2)
	second.saveBlocks(3, 5)
	first.wantCandidates(toLast, ErrUndone, second.blocks[5], first.blocks[2])
	// With a target, neither choice keeps those payments.
	wantParts(t, choicesOf(first.restoreError(toHeight(2)))[0].Text, "a rollback of the later cluster")
}

// The store lacks the blocks that a rollback has undone, but a replica may still have them.
func TestRestoreAtARollbackPointIsARollback(t *testing.T) {
	c := savedAtTwo(t)
	c.complete(c.wantRestored(toLast, 2), 1)
	if c.wantRestored(toLast, 2).Origin.Lineage.Rollback {
		t.Error("repeating an ordinary restore counts as a rollback")
	}
	c.complete(c.wantRestored(toHeight(2), 2), 2)
	if !c.wantRestored(toLast, 2).Origin.Lineage.Rollback {
		t.Error("the recovery would accept a source with the undone blocks")
	}
}

// `recover start --restored` must judge a cluster without a backup as `restore` does.
func TestListClusterWithoutABackup(t *testing.T) {
	first := savedAtTwo(t)
	second := first.successor(1)
	first.saveBlocks(3, 4)
	second.saveBlocks(1, 2)
	saved := ListStates(t.Context(), first.store, "store", first.key.Source).States
	if len(saved) != 2 || !saved[0].OnlyKept || saved[1].OnlyKept || saved[1].ReplacedFrom != 3 {
		t.Errorf("a recovery sees %+v", saved)
	}
}

func TestRestoreOutranksAFastClock(t *testing.T) {
	first := savedAtTwo(t)
	fast := first.recovered(uint64(time.Now().AddDate(1, 0, 0).Unix()))
	fast.saveBlocks(3, 5)
	first.saveBlocks(3, 4)
	r := first.wantRestored(forceUndone(toLast), 4)
	listed := ListStates(t.Context(), first.store, "store", first.key.Source)
	if uint64(r.Origin.LatestTerm) != fast.formed || uint64(listed.LatestTerm) != fast.formed {
		t.Fatalf("a restore exceeds term %d, and a recovery term %d; want %d", r.Origin.LatestTerm, listed.LatestTerm,
			fast.formed)
	}
	restored := first.complete(r, uint64(r.Origin.LatestTerm)+1)
	restored.rotate()
	restored.saveBlocks(5, 6)
	restored.wantRestored(toLast, 6)
	fast.wantRefused(toLast, ErrUndone.Error(), restored.prefix())
}

// A new cluster could not exceed the greatest term that fits in a name.
func TestForgedTerm(t *testing.T) {
	const hugeTerm = 999_999_999_999_999_999
	c := savedAtTwo(t)
	forged := c.forgeDir(hugeTerm, 2)
	c.wantRefused(forceUndone(toLast), forged, "forged")
	if term := ListStates(t.Context(), c.store, "store", c.key.Source).LatestTerm; term != 0 {
		t.Errorf("a recovery would exceed term %d", term)
	}
	c.removeDir(forged)

	// The greatest term that is accepted still leaves room for a cluster that can be restored.
	const margin = 60
	high := uint64(time.Now().Unix() + maxTermLead - margin)
	c.forgeDir(high, 1)
	r := c.wantRestored(forceUndone(toLast), 2)
	restored := c.complete(r, uint64(r.Origin.LatestTerm)+1)
	restored.rotate()
	restored.saveBlocks(3, 4)
	restored.wantRestored(toLast, 4)
}

// A higher KEPT would understate the loss of overruling the second cluster, and a lower term would hide it.
func TestRenamedPrefixIsRefused(t *testing.T) {
	first, second := abandonedAfterFour(t)
	twin := strings.Replace(first.prefix(), "0-30313233", "0-ffffffff", 1)
	for _, name := range []string{
		first.forgedName(1, 0, 8), first.forgedName(1, 0, 3), first.forgedName(2, 0, 4), twin,
		strings.Replace(second.prefix(), "recovery", "rollback", 1),
	} {
		must(t, os.Rename(first.store.path(second.prefix()), first.store.path(name)))
		for _, from := range []string{first.prefix(), name} {
			o := RestoreOptions{From: from, Trust: Trust{AcceptRevoked: true, AcceptUnread: true}, AcceptUndone: true}
			first.wantRefused(o, name, "saved under "+second.prefix())
		}
		must(t, os.Rename(first.store.path(name), first.store.path(second.prefix())))
	}
	if h := first.wantRestored(forceUndone(toLast), 10).LostFrom; h != 5 {
		t.Errorf("got a loss from height %d, want 5", h)
	}
}

// An attacker without keys copies an abandoned cluster's files to a directory that looks like the latest.
func TestCopiedFilesBringNothingBack(t *testing.T) {
	first, second := abandonedAfterFour(t)
	forged := RestoreOptions{From: first.forgedName(2, 0, 8)}
	must(t, os.CopyFS(first.store.path(forged.From), os.DirFS(first.store.path(first.prefix()))))
	first.wantRefused(forged, errMoved.Error())
	first.removeDir(forged.From + "/states")
	first.wantRefused(forged, "contains no valid state")
	first.wantRefused(toLast, ErrUndone.Error())
	second.wantRestored(forceUndone(toLast), 7)
}

// Until its first key rotation, a new cluster has the same processor key as the blocks that it has undone.
func TestCopiedBlocksAreNotReplayed(t *testing.T) {
	const foreign = "did not build blocks 3 to 5"
	t.Run("state before the rotation", func(t *testing.T) {
		first := savedAtTwo(t)
		second := first.fork(first.node)
		second.form(1)
		second.saveState()
		first.saveBlocks(3, 5)
		second.saveSegment(first.blocks[3:])
		second.wantRefused(toLast, foreign)
		second.wantRestored(second.toBlock(2), 2)
	})
	t.Run("rotation in an unsigned block", func(t *testing.T) {
		first := savedAtTwo(t)
		second := first.successor(1)
		second.saveSegment([]block.Final{{Block: second.blocks[3].Block, Events: second.blocks[3].Events}})
		first.saveBlocks(3, 5)
		second.saveSegment(first.blocks[3:])
		second.wantRefused(toLast, foreign)
	})
	t.Run("state from a member that was catching up", func(t *testing.T) {
		c := savedAtTwo(t)
		behind := c.fork(c.node)
		c.growTo(4)
		c.final = 3 // block 4 is uncommitted
		c.form(1)
		behind.formed, behind.lineage = c.formed, c.lineage
		behind.saveState()
		c.saveBlocks(3, 3)
		c.wantRestored(toLast, 3)
		c.rotate()
		c.saveBlocks(4, 6)
		c.wantRestored(toHeight(4), 4)
	})
	t.Run("upgrade before the rotation", func(t *testing.T) {
		c := savedAtTwo(t)
		c.upgradeSteps(statemachine.ProposeUpgrade, statemachine.InitiateUpgrade)
		c.form(1)
		c.saveState()
		c.upgradeSteps(statemachine.ActivateUpgrade)
		c.saveBlocks(3, 5)
		c.wantRestored(toLast, 5)
	})
}

func TestRefusalListsEveryLaterCluster(t *testing.T) {
	first, second := abandonedAfterFour(t)
	third := first.successor(2)
	third.saveBlocks(11, 12)
	empty := first.forgeDir(3, 7) // only the replay shows that a time is above block 7
	for _, o := range []RestoreOptions{toLast, toHeight(9), toTime(first.timeOf(9))} {
		const undone = "%s, which has undone this chain's blocks from height %d on"
		first.wantRefused(o, fmt.Sprintf(undone, second.prefix(), 5), fmt.Sprintf(undone, third.prefix(), 11),
			fmt.Sprintf(undone, empty, 8))
	}
}

// The forged name claims that the second cluster has kept all blocks of the first, so that no target would be doubtful.
func TestConflictingLineagesAreRefused(t *testing.T) {
	first, second := abandonedAfterFour(t)
	third := second.successor(2)
	third.saveBlocks(8, 9)
	forged := first.forgeDir(second.formed, 10)
	third.wantRefused(toHeight(6), forged, second.prefix(), "disagree")
	first.wantRefused(forceUndone(toLast), forged, second.prefix(), "disagree")
	first.removeDir(forged)
	third.wantRival(toHeight(6), first)
}

// Without the second cluster's directory, the first and the third are not known to share any block.
func TestDeletedAncestor(t *testing.T) {
	first, second := abandonedAfterFour(t)
	third := second.complete(second.wantRestored(second.toBlock(6), 6), 2)
	first.removeDir(second.prefix())
	first.wantCandidates(toLast, ErrUndone, first.blocks[10])
	if h := first.wantRestored(forceUndone(toLast), 10).LostFrom; h != 1 {
		t.Errorf("got a loss from height %d, want 1", h)
	}
	saved := ListStates(t.Context(), first.store, "store", first.key.Source).States
	if len(saved) != 1 || saved[0].UndoneFrom != 1 || strings.Contains(saved[0].RestoreFlags(), "--to") {
		t.Errorf("a recovery sees %+v", saved)
	}
	third.saveState()
	third.wantRestored(toLast, 7)
}

// The same restored files have been used twice, so neither cluster ranks after the other.
func TestClustersWithTheSameTerm(t *testing.T) {
	first := savedAtTwo(t)
	second, twin := first.successor(1), first.successor(1)
	twin.saveBlocks(3, 6)
	name := strings.Replace(twin.prefix(), "1-30313233", "1-ffffffff", 1)
	must(t, os.Rename(first.store.path(twin.prefix()), first.store.path(name)))
	second.saveBlocks(3, 5)
	second.wantRefused(toLast, ErrUndone.Error(), name)
	if h := second.wantRestored(forceUndone(toLast), 5).LostFrom; h != 3 {
		t.Errorf("got a loss from height %d, want 3", h)
	}
}

// A member of a recovered cluster learns the lineage only after it has joined.
func TestBackupWaitsForTheLineage(t *testing.T) {
	store := newNamesOnly()
	job, n, _ := scheduled(t, store, block.HeightRange{From: 1, To: 2})
	n.status.Cluster = block.Hash(binary.BigEndian.AppendUint64([]byte("0123456789abcdefrecovery"), 7))
	before := slices.Clone(store.dirs[""])
	res := mustRun(t, job)
	if res.Prefix != "" || n.status.Record.Error != "" || !slices.Equal(store.dirs[""], before) {
		t.Errorf("a scheduled run saves to %q, and records the error %q", res.Prefix, n.status.Record.Error)
	}
	job.Scheduled = false
	_, err := job.Run(t.Context())
	wantParts(t, err, "has not yet learned")

	job.Scheduled, n.status.Ready = true, false // save only blocks
	n.status.Lineage = &adminapi.Lineage{Parent: 3, Kept: 2}
	wantParts(t, mustRun(t, job).Prefix, "-recovery-3-2-")
}
