package api

import (
	"crypto/sha256"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// Backup describes the latest state snapshot in the backup store (backup.to), and the blocks around it.
type Backup struct {
	// Time is the time up to which all final blocks are known to be backed up, in Unix milliseconds.
	Time int64 `json:"time"`
	// Height is the block height of the snapshot.
	Height block.Height `json:"height"`
	// From is the start of the contiguous range of blocks, ending at Height, that is known to be backed up. It is 0 if
	// no such blocks are backed up.
	From block.Height `json:"from"`
	// To is the last block that follows the snapshot without a gap, or Height if no later block is backed up.
	To block.Height `json:"to"`
}

// String describes the snapshot height and the range of blocks for an operator.
func (b Backup) String() string {
	if b.From == 0 {
		return fmt.Sprintf("the state of block %d, without older blocks", b.Height)
	}
	return fmt.Sprintf("the state of block %d, and the blocks from %d on", b.Height, b.From)
}

// BackupKeyID returns a short hash that identifies a backup.recipient without revealing it, or "" if recipient is
// empty. It is used as the last component of the prefix under which backups are stored.
func BackupKeyID(recipient string) string {
	if recipient == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(recipient))
	return fmt.Sprintf("%x", sum[:4])
}

// HeightRange is the range of block heights between From and To, inclusive.
type HeightRange struct {
	From block.Height `json:"from"`
	To   block.Height `json:"to"`
}

// BackupRecord describes the backup store as a node's last backup run found it. It is the body of POST /backup on the
// admin socket.
type BackupRecord struct {
	// State is the name of the latest state snapshot, or "" if there is none. Newest describes that snapshot.
	State  string `json:"state"`
	Latest Backup `json:"latest"`
	// StateTime is when that snapshot was taken, in Unix milliseconds, or 0 if there is none.
	StateTime int64 `json:"state_time,omitempty"`
	// Saved lists the ranges of backed-up blocks in ascending order. Adjacent ranges are merged.
	Saved []HeightRange `json:"saved,omitempty"`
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
	// Joined is true once the node has followed a leader of that cluster. Before then, the node may hold imported
	// blocks that are not part of the cluster's chain (PROTOCOL F5).
	Joined bool `json:"joined"`
	// Ready is true if the node is fit to save a scheduled snapshot: it is in contact with a leader, is caught up, is
	// not recovering, and its clock is close to the cluster's time.
	Ready bool `json:"ready"`
	// Blocks is the range of final blocks that the node stores together with their events.
	Blocks HeightRange `json:"blocks"`
	// Rotations lists the processor key rotations in the node's final chain.
	Rotations []block.Rotation `json:"rotations"`
	// VersionFrom is the first height that the chain's current application version executes.
	VersionFrom block.Height `json:"version_from"`
	// StartedAt is when the node's process started, in Unix milliseconds.
	StartedAt int64 `json:"started_at"`
	// Exporting is the highest [NodeReport.Exporting] among the responding members, including this node.
	Exporting block.Height `json:"exporting"`
	Record    BackupRecord `json:"record"`
}

// ImportedHistory is the response to POST /history on the admin socket.
type ImportedHistory struct {
	// Blocks is the number of blocks that the node imported.
	Blocks uint64 `json:"blocks"`
	// From is the oldest height from which the node now stores every block and its events.
	From block.Height `json:"from"`
	// RetainsFrom is the oldest height within the node's retention period. The import is complete if From is not
	// above it.
	RetainsFrom block.Height `json:"retains_from,omitempty"`
}
