package settings

import (
	"slices"
	"testing"

	"github.com/baton-ha/baton/blockstore/merkle"
)

func TestCheckpointHeights(t *testing.T) {
	const fastMs, slowMs, smallBytes = 7, 60, 10_000
	for name, tc := range map[string]struct {
		maxBlocks            int
		from, to             uint64
		blockMs, resultBytes int64
		want                 []uint64
	}{
		"small, frequent blocks": {20_000, 0, 45_000, fastMs, smallBytes, []uint64{20_000, 40_000}},
		"after a request":        {20_000, 12_345, 45_000, fastMs, smallBytes, []uint64{20_000, 40_000}},
		"slow chain":             {20_000, 0, 3500, slowMs, smallBytes, []uint64{1000, 2000, 3000}},
		"slow, after a request":  {20_000, 1990, 3500, slowMs, smallBytes, []uint64{2000, 3000}},
		"large blocks":           {20_000, 0, 600, fastMs, 1 << 20, []uint64{256, 512}},
		"low maximum":            {700, 0, 2000, slowMs, smallBytes, []uint64{700, 1400}},
		"uneven maximum":         {1500, 0, 3000, fastMs, smallBytes, []uint64{1500, 3000}},
	} {
		var got []uint64
		var i merkle.Interval
		for h := tc.from + 1; h <= tc.to; h++ {
			i = merkle.Interval{
				Height: h, Blocks: i.Blocks + 1, ElapsedMs: i.ElapsedMs + tc.blockMs, ResultBytes: i.ResultBytes + tc.resultBytes,
			}
			if (State{CheckpointBlocks: tc.maxBlocks}).IsCheckpointDue(i) {
				got, i = append(got, h), merkle.Interval{}
			}
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: checkpoints at %v, want %v", name, got, tc.want)
		}
	}
}

// Machines report a little less than their nominal memory, by varying amounts.
func TestCheckpointBytesAndReserveByMemory(t *testing.T) {
	for _, tc := range []struct{ memoryGiB, checkpointMiB, reserveMiB int }{
		{2, 64, 256}, {8, 64, 256}, {12, 128, 384}, {16, 128, 384}, {24, 256, 640}, {512, 256, 640},
	} {
		for _, percent := range []int64{90, 100} {
			s := Default()
			s.Limits.StateCacheBytes = defaultStateCacheBytes(int64(tc.memoryGiB) << 30 * percent / 100)
			if s.CheckpointBytes() != tc.checkpointMiB<<20 || s.ReserveBytes() != tc.reserveMiB<<20 {
				t.Errorf("%d%% of %d GiB: checkpoints of %d MiB and a reserve of %d MiB, want %d and %d", percent,
					tc.memoryGiB, s.CheckpointBytes()>>20, s.ReserveBytes()>>20, tc.checkpointMiB, tc.reserveMiB)
			}
		}
	}
}
