package api

import (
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
