package processor

import (
	"context"
	"io"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// maxBackupClockOffset is how far a node's clock may deviate from the cluster time for the node to take a scheduled
// state backup. Backups are named after the node's clock, and a restore makes the operator choose one if their
// timestamps are out of order by more than a minute.
const maxBackupClockOffset = 30 * time.Second

// SetBackedUp changes Config.BackedUp.
func (n *Node) SetBackedUp(on bool) { n.backups.SetExpected(on) }

// SetBackupRecipient changes Config.BackupRecipient.
func (n *Node) SetBackupRecipient(recipient string) {
	n.backupKey.Store(new(adminapi.BackupKeyID(recipient)))
}

// BackupStatus implements server.Backups.
func (n *Node) BackupStatus(context.Context) (adminapi.BackupStatus, error) {
	offset, _ := n.clocks.Offset()
	signed, _ := n.store.SignerRecord()
	base := max(n.store.Base(), 1)
	versions := n.finals.State().Versions()
	s := adminapi.BackupStatus{
		ID: n.cfg.ID, Cluster: block.Hash(n.fullNode.ClusterID()), Genesis: n.finals.Genesis().Hash(),
		Joined: n.store.SyncedTerm() > 0, Ready: n.Ready() == nil && offset.Abs() < maxBackupClockOffset,
		Blocks: block.HeightRange{From: base, To: signed}, Rotations: n.Signers().Rotations, Record: n.backups.Record(),
		VersionFrom: versions[len(versions)-1].From, Lineage: n.agent.Lineage(),
		Source:    n.fullNode.Executor.GenesisSource(),
		StartedAt: time.Now().Add(-time.Since(n.start)).UnixMilli(), // the clock may have been set since the start
	}
	for _, m := range n.Cluster().Members {
		if health.HasFreshReport(m) {
			s.Exporting = max(s.Exporting, m.Exporting)
		}
	}
	return s, nil
}

// ExportState implements server.Backups.
func (n *Node) ExportState(ctx context.Context, w io.Writer) error {
	defer n.backups.TrackExport(n.finals.Height())()
	return n.Reader.ExportState(ctx, w)
}

// RecordBackup implements server.Backups.
func (n *Node) RecordBackup(_ context.Context, r adminapi.BackupRecord) error {
	return n.backups.SetRecord(r)
}
