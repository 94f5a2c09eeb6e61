package api

import (
	"crypto/sha256"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// Backup describes a state in backup.to.
type Backup struct {
	// Time is when the state was saved, in Unix milliseconds by the clock of the node that saved it.
	Time int64 `json:"time"`
	// Height is that of the state's block.
	Height block.Height `json:"height"`
	// From is the lowest height from which on the blocks up to Height are known to be saved, 0 for none.
	From block.Height `json:"from"`
}

// String returns the heights in words.
func (b Backup) String() string {
	if b.From == 0 {
		return fmt.Sprintf("the state of block %d, without older blocks", b.Height)
	}
	return fmt.Sprintf("the state of block %d, and the blocks from %d on", b.Height, b.From)
}

// BackupKeyID returns the short hash that identifies a backup.recipient without revealing it, or "" for no recipient.
// It is the last part of a prefix's name in the backup store.
func BackupKeyID(recipient string) string {
	if recipient == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(recipient))
	return fmt.Sprintf("%x", sum[:4])
}

// HeightRange has the heights from From to To. Both are included.
type HeightRange struct {
	From block.Height `json:"from"`
	To   block.Height `json:"to"`
}

// BackupRecord is what a node has last seen in backup.to: the body of POST /backup on the admin socket.
type BackupRecord struct {
	// State is the name of the newest state, "" without one, and Newest describes it.
	State  string `json:"state"`
	Newest Backup `json:"newest"`
	// Saved has the ranges of the saved blocks, ascending, with a gap between any two.
	Saved []HeightRange `json:"saved,omitempty"`
	// StateCostMs is for how long the node has sent the last state that it has saved.
	StateCostMs int64 `json:"state_cost_ms"`
	// Error is why the last run has failed, "" if it has not.
	Error string `json:"error"`
	// Warning is why the last run could not delete old states, or "".
	Warning string `json:"warning,omitempty"`
}

// BackupStatus is what a run of `baton backup` needs to know about its node: the answer to GET /backup on the admin
// socket.
type BackupStatus struct {
	ID string `json:"id"`
	// Cluster is the id of the node's cluster, and Genesis the hash of its block 0.
	Cluster block.Hash `json:"cluster"`
	Genesis block.Hash `json:"genesis"`
	// Joined is true once the node has followed a leader of that cluster. Until then its blocks may be imported ones
	// that the cluster does not have (PROTOCOL F5).
	Joined bool `json:"joined"`
	// Ready is true if the node may save a scheduled state: it is in contact with a leader, is caught up, is not
	// recovering, and its clock is close to the cluster's time.
	Ready bool `json:"ready"`
	// Blocks are the final blocks that the node has stored with their events.
	Blocks HeightRange `json:"blocks"`
	// Rotations are those of the processor key in the node's final chain.
	Rotations []block.Rotation `json:"rotations"`
	Record    BackupRecord     `json:"record"`
}

// ImportedHistory is the answer to POST /history on the admin socket.
type ImportedHistory struct {
	// Blocks is the number of blocks that the node has added.
	Blocks uint64 `json:"blocks"`
	// From is the height from which on the node now has all blocks and their events.
	From block.Height `json:"from"`
}
