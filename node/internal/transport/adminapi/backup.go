package adminapi

import (
	"crypto/sha256"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// BackupKeyID returns a short hash that identifies a backup.recipient without revealing it, or "" if recipient is
// empty. It is used as the last component of the prefix under which backups are stored.
func BackupKeyID(recipient string) string {
	if recipient == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(recipient))
	return fmt.Sprintf("%x", sum[:4])
}

// BackupRecord describes the backup store as a node's last backup run found it. It is the body of POST /backup on the
// admin socket.
type BackupRecord struct {
	// State is the name of the latest state snapshot, or "" if there is none. Newest describes that snapshot.
	State  string     `json:"state"`
	Latest api.Backup `json:"latest"`
	// StateTime is when that snapshot was taken, in Unix milliseconds, or 0 if there is none.
	StateTime int64 `json:"state_time,omitempty"`
	// Saved lists the ranges of backed-up blocks in ascending order. Adjacent ranges are merged.
	Saved []block.HeightRange `json:"saved,omitempty"`
	// StateExportMs is how long the node took to send the last snapshot that it saved, in milliseconds.
	StateExportMs int64 `json:"state_export_ms"`
	// Error is the reason why the last backup run failed, or "" if it succeeded.
	Error string `json:"error"`
	// Warning is the reason why the last backup run could not delete old snapshots, or "".
	Warning string `json:"warning,omitempty"`
}

// BackupStatus is the response to GET /backup on the admin socket. It contains what `baton backup` needs to know about
// the node.
type BackupStatus struct {
	ID string `json:"id"`
	// Cluster is the id of the node's cluster, and Genesis the hash of its block 0.
	Cluster block.Hash `json:"cluster"`
	Genesis block.Hash `json:"genesis"`
	// Source is the hash of the contents of the genesis file with which the node has started.
	Source block.Hash `json:"source,omitzero"`
	// Lineage is set if a recovery has formed the cluster, once the node has learned of it.
	Lineage *Lineage `json:"lineage,omitempty"`
	// Joined is true once the node has followed a leader of that cluster. Before then, the node may hold imported
	// blocks that are not part of the cluster's chain (internals/recovery.md F5).
	Joined bool `json:"joined"`
	// Ready is true if the node is fit to save a scheduled snapshot: it is in contact with a leader, is caught up, is
	// not recovering, and its clock is close to the cluster's time.
	Ready bool `json:"ready"`
	// Blocks is the range of final blocks that the node stores.
	Blocks block.HeightRange `json:"blocks"`
	// Rotations lists the processor key rotations in the node's final chain.
	Rotations []block.Rotation `json:"rotations"`
	// VersionFrom is the first height that the chain's current application version executes.
	VersionFrom block.Height `json:"version_from"`
	// StartedAt is when the node's process started, in Unix milliseconds.
	StartedAt int64 `json:"started_at"`
	// Exporting is the highest [api.NodeReport.Exporting] among the responding members, including this node.
	Exporting block.Height `json:"exporting"`
	Record    BackupRecord `json:"record"`
}

// Lineage records where a recovered cluster's chain leaves the chain of an earlier cluster (internals/recovery.md F10).
type Lineage struct {
	// Parent is the term in which the earlier cluster was formed. Both clusters have the same blocks up to Kept.
	Parent uint64       `json:"parent"`
	Kept   block.Height `json:"kept"`
	// Rollback is set if the operator has given up the later blocks deliberately.
	Rollback bool `json:"rollback,omitempty"`
}

// ImportedHistory is the response to POST /history on the admin socket.
type ImportedHistory struct {
	// Blocks is the number of blocks that the node imported.
	Blocks uint64 `json:"blocks"`
	// From is the oldest height from which the node now stores every block.
	From block.Height `json:"from"`
	// RetainsFrom is the oldest height within the node's retention period. The import is complete if From is not
	// above it.
	RetainsFrom block.Height `json:"retains_from,omitempty"`
}
