package sim

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/backup"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// TestRestoreUnderLoad restores a cluster that was lost under load. It covers a short chain, nodes that prune blocks,
// and pruning nodes that have also been through a disaster recovery.
func TestRestoreUnderLoad(t *testing.T) {
	if testing.Short() || raceEnabled {
		t.Skip("too long for -short and -race")
	}
	for name, force := range map[string]float64{"all blocks": 0.5, "pruned": 0.2, "pruned and recovered": 0.1} {
		t.Run(name, func(t *testing.T) {
			plan := &Plan{Nodes: 3, Away: time.Second, Down: 1, Rate: 5, For: 3 * time.Second}
			plan.Faults = []Fault{{ID: 1, At: 2 * time.Second, Kind: "restore-all", Other: 1, For: ms, Force: force}}
			if text := violationsOfPlan(t, plan); text != "" {
				t.Error(text)
			}
		})
	}
}

// TestSnapshotsLeaveNoGapInBackups checks that the backups still contain every block if all nodes get an empty
// data directory between two backups.
func TestSnapshotsLeaveNoGapInBackups(t *testing.T) {
	if testing.Short() || raceEnabled {
		t.Skip("too long for -short and -race")
	}
	mustHaveNoProblems(t, func(p *testCluster, _, _, _ *machine) {
		d := p.newRestoreScenario(&Fault{})
		d.setUp(true)
		d.submitMarkers(50)
		backUp := func(m *machine) api.Backup {
			res, err := m.backUp(d.store)
			if err != nil {
				t.Fatal(err)
			}
			return res.Latest
		}
		saved := backUp(p.leader()).Height
		d.submitMarkers(400) // more than the last backfill batch may fetch beyond the retention period
		d.expireBlocks()
		for _, m := range p.machines {
			p.shutDown(m)
			m.removeDataDir()
			m.start()
			p.await(m.id+" has the unsaved blocks again", func() bool {
				if !d.allReadyVoters() || m.height() < saved {
					return false
				}
				status, err := m.node().Admin.BackupStatus(t.Context())
				return err == nil && status.Blocks.From <= saved+1
			})
		}
		if latest := backUp(p.leader()); latest.From != 1 {
			p.reportProblem("the store has %v", latest)
		}
	})
}

// TestPruningWaitsForBackups checks that a node does not prune blocks that have not been backed up, even after a
// restart, unless it is running out of disk space.
func TestPruningWaitsForBackups(t *testing.T) {
	if testing.Short() || raceEnabled {
		t.Skip("too long for -short and -race")
	}
	mustHaveNoProblems(t, func(p *testCluster, _, _, _ *machine) {
		d := p.newRestoreScenario(&Fault{})
		d.setUp(true)
		d.submitMarkers(50)
		saved := p.leader()
		res, err := saved.backUp(d.store)
		if err != nil {
			t.Fatal(err)
		}
		d.submitMarkers(50)
		expired := d.receipts[len(d.receipts)-1].Height
		d.expireBlocks()
		p.restart(saved)
		p.await("the node prunes what is saved", func() bool {
			return saved.node() != nil && saved.node().Status().Base == res.Latest.Height+1
		})
		unsaved := p.processorsExcept(saved)[0]
		if base := unsaved.node().Status().Base; base > 1 {
			p.reportProblem("%s has seen no backup, and has pruned up to %d", unsaved.id, base)
		}

		p.shutDown(unsaved)
		unsaved.config.Limits.MinFreeBytes = 1 << 50
		unsaved.start()
		p.await("a node whose disk is full prunes", func() bool {
			return unsaved.node() != nil && unsaved.node().Status().Base > res.Latest.Height+1
		})
		if base := unsaved.node().Status().Base; base > expired {
			p.reportProblem("%s has pruned up to %d, but only the blocks up to %d have expired", unsaved.id, base, expired)
		}
		if _, warns := health.FindProblem(saved.node().Status().Problems, api.ReasonBackup); warns {
			p.reportProblem("%s warns of a new backup", saved.id)
		}
	})
}

// streamingNode does not buffer its state export, so that a slow store keeps the export running.
type streamingNode struct{ backedUpNode }

func (n streamingNode) ExportState(ctx context.Context, w io.Writer) error {
	return n.node.Admin.ExportState(ctx, w)
}

// heldStates is a backup store that accepts no state until release is closed.
type heldStates struct {
	backup.Store
	release chan struct{}
}

func (s heldStates) Put(ctx context.Context, name string, r io.Reader) error {
	if strings.Contains(name, "/states/") {
		<-s.release
	}
	return s.Store.Put(ctx, name, r)
}

// While a node exports a state, it keeps saving blocks, and the other nodes do not start exports of their own.
func TestBackupsDuringAnExport(t *testing.T) {
	if testing.Short() || raceEnabled {
		t.Skip("too long for -short and -race")
	}
	mustHaveNoProblems(t, func(p *testCluster, a, b, _ *machine) {
		d := p.newRestoreScenario(&Fault{})
		d.setUp(true)
		d.submitMarkers(5)
		store := heldStates{d.store, make(chan struct{})}
		job := backup.Job{
			Node: streamingNode{backedUpNode{a.node(), a.run}}, Store: store,
			Recipient: d.store.key.Identity.Recipient(), BlockInterval: backupInterval,
		}
		done := make(chan error, 1)
		go func() {
			_, err := job.Run(a.run.ctx)
			done <- err
		}()
		status := func(m *machine) adminapi.BackupStatus {
			s, err := m.node().Admin.BackupStatus(t.Context())
			if err != nil {
				t.Error(err)
			}
			return s
		}
		p.await("the export is reported", func() bool { return status(b).Exporting > 0 && status(b).Ready })
		d.submitMarkers(5)
		p.await("the new blocks are saved", func() bool {
			saved := status(a).Record.Saved
			return len(saved) == 1 && saved[0].To >= d.receipts[len(d.receipts)-1].Height
		})
		if res, err := b.backUp(d.store); err != nil || res.State != "" {
			p.reportProblem("%s does not wait for the export: %+v: %v", b.id, res, err)
		}
		close(store.release)
		if err := <-done; err != nil {
			p.reportProblem("the export fails: %v", err)
		}
		p.await("the export is no longer reported", func() bool { return status(b).Exporting == 0 })
	})
}
