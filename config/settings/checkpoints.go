package settings

import (
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// BaseCheckpointBytes is the result of [Sections.CheckpointBytes] for a state cache of less than 2 GiB.
const BaseCheckpointBytes = 64 << 20

const (
	// A chain is slow if it needs at least slowInterval for shortIntervalBlocks blocks. Its checkpoints then cost
	// little, so it does not skip any.
	shortIntervalBlocks = 1000
	slowInterval        = time.Minute
	// maxReplayBytes limits the write sets and events between two checkpoints, and with them the duration of a restart.
	// The limit on changed state does not do that, because blocks may overwrite the same few entries.
	maxReplayBytes = 256 << 20
)

// IsCheckpointDue reports whether the state at the end of the interval gets a checkpoint. The decision depends only on
// the chain and the config, so that fast sync finds the same state on several nodes.
//
// The rule tests the height instead of counting blocks. Nodes whose previous checkpoints differ, because of a request
// or a different memory limit, therefore agree again at the next multiple.
func (s State) IsCheckpointDue(i merkle.Interval) bool {
	if i.Height%uint64(s.CheckpointBlocks) == 0 || i.ResultBytes >= maxReplayBytes {
		return true
	}
	slow := i.ElapsedMs >= int64(i.Blocks)*slowInterval.Milliseconds()/shortIntervalBlocks
	return slow && s.CheckpointBlocks > shortIntervalBlocks && i.Height%shortIntervalBlocks == 0
}

// ShortInterval returns the number of blocks between the checkpoints of a slow chain.
func (s State) ShortInterval() block.Height {
	return block.Height(min(s.CheckpointBlocks, shortIntervalBlocks))
}

// CheckpointBytes returns the amount of changed state in memory that triggers a checkpoint. A checkpoint writes each
// changed node once, however often it has changed, so a larger amount saves writes.
//
// The default grows with the state cache in only two steps, which lie between the common sizes of memory. Machines of
// one type report slightly different sizes, and must still choose the same heights.
func (s *Sections) CheckpointBytes() int {
	cacheBytes, _ := s.Limits.StateCache()
	switch cacheGiB := cacheBytes >> 30; {
	case s.State.CheckpointBytes != 0:
		return s.State.CheckpointBytes
	case cacheGiB >= 4:
		return 4 * BaseCheckpointBytes
	case cacheGiB >= 2:
		return 2 * BaseCheckpointBytes
	}
	return BaseCheckpointBytes
}

// ReserveBytes returns the free disk space below which a node refuses transactions (PROTOCOL R24). With the default
// [Limits.MinFreeBytes], that is enough for two checkpoints, plus 128 MiB for a memtable flush and a restart.
func (s *Sections) ReserveBytes() int {
	return s.Limits.MinFreeBytes / 8 * (1 + max(s.CheckpointBytes()/BaseCheckpointBytes, 1))
}
