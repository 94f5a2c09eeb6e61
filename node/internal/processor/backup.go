package processor

import (
	"context"
	"io"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/backup/tracker"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/reads"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// maxBackupClockOffset is how far a node's clock may deviate from the cluster time for the node to take a scheduled
// state backup. Backups are named after the node's clock, and a restore makes the operator choose one if their
// timestamps are out of order by more than a minute.
const maxBackupClockOffset = 30 * time.Second

// backupSource gives `baton backup` access to this node's chain. It implements [server.Backups].
type backupSource struct {
	*reads.Reader
	fullNode *fullnode.Node
	tracker  *tracker.Tracker
	clocks   *cluster.ClockMonitor
	status   *statusReporter
	poller   *cluster.StatusPoller
	agent    *recovery.Agent
}

// BackupStatus implements server.Backups.
func (b *backupSource) BackupStatus(context.Context) (adminapi.BackupStatus, error) {
	offset, _ := b.clocks.Offset()
	store, final := b.fullNode.Store, b.fullNode.Final
	signed, _ := store.SignerRecord()
	versions := final.State().Versions()
	uptime := time.Since(b.status.start)
	s := adminapi.BackupStatus{
		ID: b.status.cfg.ID, Cluster: block.Hash(b.fullNode.ClusterID()), Genesis: final.Genesis().Hash(),
		Joined: store.SyncedTerm() > 0, Ready: b.status.Ready() == nil && offset.Abs() < maxBackupClockOffset,
		Blocks: block.HeightRange{From: max(store.Base(), 1), To: signed}, Rotations: b.Signers().Rotations,
		Record: b.tracker.Record(), VersionFrom: versions[len(versions)-1].From, Lineage: b.agent.Lineage(),
		Source:    b.fullNode.Executor.GenesisSource(),
		StartedAt: time.Now().Add(-uptime).UnixMilli(), // the clock may have been set since the start
	}
	for _, m := range b.poller.Cluster().Members {
		if health.HasFreshReport(m) {
			s.Exporting = max(s.Exporting, m.Exporting)
		}
	}
	return s, nil
}

// ExportState implements server.Backups.
func (b *backupSource) ExportState(ctx context.Context, w io.Writer) error {
	defer b.tracker.TrackExport(b.fullNode.Final.Height())()
	return b.Reader.ExportState(ctx, w)
}

// RecordBackup implements server.Backups.
func (b *backupSource) RecordBackup(_ context.Context, r adminapi.BackupRecord) error {
	return b.tracker.SetRecord(r)
}
