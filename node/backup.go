package node

import (
	"context"
	"io"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/catchup"
)

// SetBackedUp changes Config.BackedUp.
func (n *Node) SetBackedUp(on bool) { n.backups.Expect(on) }

// BackupStatus implements server.Backups.
func (n *Node) BackupStatus(context.Context) (api.BackupStatus, error) {
	v := n.view.Load()
	signed, _ := n.store.SignerRecord()
	base, err := n.store.HistoryBase()
	s := api.BackupStatus{
		ID: n.cfg.ID, Cluster: block.Hash(n.base.ClusterID()), Genesis: n.finals.Genesis().Hash(),
		Leads: v.Leading && n.recovering() == nil, Blocks: api.HeightRange{From: base, To: signed},
		Rotations: n.Signers().Rotations, Record: n.backups.Record(),
	}
	if v.Leader != "" && v.Leader != n.cfg.ID {
		s.LeaderBase = n.peerStatus.Report(v.Leader).Base
	}
	return s, err
}

// RecordBackup implements server.Backups.
func (n *Node) RecordBackup(_ context.Context, r api.BackupRecord) error {
	return n.backups.SetRecord(r)
}

// ImportHistory implements server.Backups.
func (n *Node) ImportHistory(ctx context.Context, r io.Reader) (api.ImportedHistory, error) {
	return catchup.Import(ctx, n.base.CatchupDeps(), r)
}
