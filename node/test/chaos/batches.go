package main

import (
	"context"
	"sync"
	"time"
)

const (
	// concurrentBatches is the number of batches that are sent at once, through different nodes. A leader builds a
	// block early only if a batch arrives while another is in flight.
	concurrentBatches = 3
	batchInterval     = 3 * time.Second
)

// startBatches sends batches of payments periodically until stop is called. The ordinary clients' blocks are too small
// for a node to spread them over its cores.
//
// No batches are sent while links are lossy or narrow. TCP may then need many seconds for a large block, and the limits
// on waits and elections during those faults assume small blocks.
func (t *testbed) startBatches(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var sender sync.WaitGroup
	sender.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(batchInterval):
			}
			if t.world.LimitsThroughput() {
				continue
			}
			for range concurrentBatches {
				t.load.SendBatch()
			}
		}
	})
	return func() {
		cancel()
		sender.Wait()
	}
}
