package execution

import (
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// inflightBlocks are the blocks that this node proposed as the leader and that are not committed yet, and what its
// clients will probably do after the last commit. The Engine's lock protects them.
type inflightBlocks struct {
	blocks []inflightBlock
	txs    int // in all of them

	committed time.Time     // time of the last commit
	expected  int           // transactions that were committed, in flight or waiting then
	roundTrip time.Duration // from a proposal to its commit, smoothed
}

type inflightBlock struct {
	height   block.Height
	txs      int
	proposed time.Time
}

func (f *inflightBlocks) add(b *block.Block, now time.Time) {
	f.blocks = append(f.blocks, inflightBlock{b.Header.Height, len(b.Txs), now})
	f.txs += len(b.Txs)
}

// release removes all blocks up to h and returns when each was proposed. waiting is the number of transactions in the
// pool.
func (f *inflightBlocks) release(h block.Height, waiting int, now time.Time) []time.Time {
	var proposed []time.Time
	for len(f.blocks) > 0 && f.blocks[0].height <= h {
		b := f.blocks[0]
		proposed = append(proposed, b.proposed)
		f.txs -= b.txs
		waiting += b.txs
		f.roundTrip += (now.Sub(b.proposed) - f.roundTrip) / 8
		f.blocks = f.blocks[1:]
	}
	if len(proposed) > 0 {
		f.committed, f.expected = now, waiting+f.txs
	}
	return proposed
}

const (
	// With up to fewTxs transactions in flight, the next block waits for the same number of transactions. With more, it
	// waits for twice that number.
	fewTxs = 8
	// With up to fewClients clients, no block waits for the clients that were just answered.
	fewClients = 3
	// If a round trip takes farAway or longer, the next block does not wait for more clients: waiting would cost more
	// than an additional block.
	farAway = 8 * time.Millisecond
	// maxBuildDelay limits how long a block waits for the clients that were just answered.
	maxBuildDelay = farAway / 4
	// untilSignal is the delay of a block that waits for a commit or for more transactions, however long.
	untilSignal time.Duration = -1
)

// buildDelay returns how long the next block waits when the pool has ready transactions. 0: build it now.
//
// Each block costs an fsync, a signature and a round of messages on every node. So while blocks are in flight, the next
// block waits until the pool has as many transactions as are in flight, and under load twice that number: blocks grow
// with the load. A commit ends the wait.
//
// Most clients send their next transaction when the last one was answered. If the nodes are near each other, one block
// for all of them is faster than several that overtake each other. So the next block then waits for the commit, and
// after it, for a moment, for three quarters of the expected transactions. A client that stays away is not expected
// again.
func (f *inflightBlocks) buildDelay(ready, maxTxs int, now time.Time) time.Duration {
	together := f.expected > fewClients && f.roundTrip < farAway
	want := f.txs
	if want > fewTxs || together {
		want *= 2
	}
	switch {
	case ready == 0:
		return untilSignal
	case ready >= maxTxs:
		return 0
	case ready < want || together && want > 0 && ready <= fewTxs:
		return untilSignal
	case !together || want > 0 || ready >= f.expected-f.expected/4:
		return 0
	}
	return max(0, min(f.roundTrip/4, maxBuildDelay)-now.Sub(f.committed))
}

// buildDelay returns how long the next block waits. The engine checks again at each commit and for each new
// transaction.
func (e *Engine) buildDelay() time.Duration {
	ready := e.pool.readyLen()
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.inflight.buildDelay(ready, e.cfg.Limits.MaxBlockTxs, time.Now())
}
