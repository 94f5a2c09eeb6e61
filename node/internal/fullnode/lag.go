package fullnode

import (
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

const (
	// maxReadyLag is how long a ready node may lack a block that the leader has. It is shorter than the timeout of a
	// read, which waits for such blocks.
	maxReadyLag = 2 * time.Second
	// lagSampleInterval is the minimum time between two samples of a [lagTracker].
	lagSampleInterval = 100 * time.Millisecond
)

// lagTracker remembers the leader's recent heights, so that a node's lag can be judged in time. A number of blocks
// would not do, because 50 blocks take an hour on one chain, and 10 ms on another. It is safe for concurrent use.
type lagTracker struct {
	mu      sync.Mutex
	samples []heightSample // oldest first
}

type heightSample struct {
	at     time.Time
	height block.Height
}

// observe records that the leader is at height leader. It returns the height that this node must have reached to count
// as caught up, which is the leader's lowest height within the last maxReadyLag.
func (t *lagTracker) observe(now time.Time, leader block.Height) block.Height {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.samples = slices.DeleteFunc(t.samples, func(s heightSample) bool { return now.Sub(s.at) > maxReadyLag })
	if n := len(t.samples); n == 0 || now.Sub(t.samples[n-1].at) >= lagSampleInterval {
		t.samples = append(t.samples, heightSample{now, leader})
	}
	return min(t.samples[0].height, leader)
}

// BlocksBehind returns how many blocks this node lacks, if it lags behind the leader by more than two seconds. It
// returns 0 if the node keeps up, or is not in contact with a leader. The health monitor calls it twice a second, which
// keeps the samples of the leader's height up to date.
func (n *Node) BlocksBehind() block.Height {
	leader, inContact := n.role.Remote.LeaderHeight()
	if !inContact {
		return 0
	}
	if local := n.Final.Height(); local < n.lag.observe(time.Now(), leader) {
		return leader - local
	}
	return 0
}
