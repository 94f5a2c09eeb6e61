package execution

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/driver"
)

func blockOf(h block.Height, txs int) *block.Block {
	list := make([]*block.Tx, txs)
	for i := range list {
		list[i] = &block.Tx{Payload: []byte{byte(i)}}
	}
	return block.New(block.Header{ChainID: "test", Height: h}, list)
}

// TestBuildDelay verifies that the next block is delayed until the blocks in flight are committed or enough
// transactions are ready. After a commit, it also waits briefly for the clients that have just received their
// responses.
func TestBuildDelay(t *testing.T) {
	now := time.Unix(1, 0)
	var f inflightBlocks
	want := func(when string, ready int, delay time.Duration) {
		t.Helper()
		if got := f.buildDelay(ready, 100, 0, now); got != delay {
			t.Errorf("%s, %d ready: delay %v, want %v", when, ready, got, delay)
		}
	}
	commit := func(h block.Height, waiting int) {
		t.Helper()
		if at := f.release(h, waiting, now); len(at) != 1 {
			t.Errorf("block %d: %d blocks are committed", h, len(at))
		}
	}
	want("at first", 0, untilSignal)
	want("at first", 1, 0)

	f.add(proposal{block: blockOf(1, 1)}, now)
	want("few clients, one in flight", 1, 0)
	f.add(proposal{block: blockOf(2, 2)}, now)
	want("few clients, three in flight", 2, untilSignal)
	want("few clients, three in flight", 3, 0)
	now = now.Add(8 * time.Millisecond)
	commit(1, 0)
	want("few clients, two in flight", 1, untilSignal)
	commit(2, 1)
	want("few clients, nothing in flight", 1, 0)

	f.add(proposal{block: blockOf(3, 9)}, now)
	commit(3, 3)
	want("twelve expected", 9, 0)
	want("twelve expected", 8, f.roundTrip/4)
	now = now.Add(f.roundTrip / 8)
	want("twelve expected, a little later", 8, f.roundTrip/8)
	now = now.Add(f.roundTrip / 8)
	want("twelve expected, the time is over", 1, 0)
	f.add(proposal{block: blockOf(4, 3)}, now)
	want("twelve expected, three in flight", batchThreshold, untilSignal)
	want("twelve expected, three in flight", batchThreshold+1, 0)
	f.add(proposal{block: blockOf(5, 7)}, now)
	want("twelve expected, ten in flight", 19, untilSignal)
	want("twelve expected, ten in flight", 20, 0)
	want("a full block", 100, 0)

	now = now.Add(time.Second)
	commit(4, 20)
	if f.roundTrip < driver.PipelineMinRTT || f.expected != 30 {
		t.Errorf("after a slow commit: %+v", f)
	}
	want("far away, seven in flight", 7, 0)
	want("far away, seven in flight", 6, untilSignal)
	commit(5, 20)
	want("far away, nothing in flight", 1, 0)
	if f.release(5, 50, now); f.expected != 27 {
		t.Errorf("a repeated commit changes what is expected: %+v", f)
	}
	f.add(proposal{block: blockOf(6, 1)}, now)
	commit(6, 0)
	want("the others stayed away", 1, 0)
}
