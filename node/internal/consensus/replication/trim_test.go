package replication

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
)

// The size of the blocks in memory is bounded. Blocks that are not durable or not committed always stay.
func TestKeptBlocksAreBoundedByBytes(t *testing.T) {
	const kept = 10
	zero := block.New(block.Header{}, nil)
	own := append([]*block.Block{zero}, extend(zero, 1, 3)...)
	c := follower(t, own, 2, 3, 4)
	more := extend(own[3], 1, 200)
	size := more[len(more)-1].Size()
	c.opt.KeepBytes = kept * size
	held := func() (n, bytes int) {
		for _, e := range c.recent {
			if e.blk != nil {
				n++
				bytes += e.blk.Size()
			}
		}
		if bytes != c.bytes {
			t.Fatalf("%d bytes are kept, %d are counted", bytes, c.bytes)
		}
		return n, bytes
	}
	for i := 0; i < len(more); i += 4 {
		seq := c.write(Write{Append: more[i : i+4]})
		c.evictOldBlocks()
		if n, _ := held(); n < 4 {
			t.Fatalf("%d blocks are kept, 4 are not durable", n)
		}
		c.Durable(at(0), seq)
		c.setCommit(CommitRecord{Ref: refOf(more[i+3]), CTerm: 4, From: 1})
		c.evictOldBlocks()
		if n, bytes := held(); bytes > c.opt.KeepBytes*9/8 || n < min(i+4, kept-1) {
			t.Fatalf("after %d blocks %d are kept, %d bytes", i+4, n, bytes)
		}
	}
	c.truncateTo(c.tip.Height)
	if err := c.InstallSnapshot(at(0), extend(more[len(more)-1], 2, 9)[8], 9, nil); err != nil {
		t.Fatal(err)
	}
	if n, _ := held(); n != 1 {
		t.Errorf("%d blocks are kept after an install", n)
	}
}
