package fullnode

import (
	"context"
	"io"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// historySampleInterval is how often a node takes a historySample.
const historySampleInterval = time.Second

// historySample contains the parts of an api.StoredHistory that require disk reads. They are read in the background,
// because status reports and health checks must not wait for a failing disk.
type historySample struct {
	retainsFrom  block.Height
	base, height block.Height // the range of final blocks at the time of the sample
}

// StoredHistory returns the blocks that this node stores. It performs no I/O.
func (n *Node) StoredHistory() api.StoredHistory {
	retentionMs := n.cfg.Retention.Period.Std().Milliseconds()
	if n.Final.Height() == 0 {
		return api.StoredHistory{RetentionMs: retentionMs}
	}
	h, s := health.NewStoredHistory(n.Store.Inventory()), n.historySample.Load()
	h.RetentionMs = retentionMs
	h.RetainsFrom = s.retainsFrom
	// Blocks that were pruned after the sample are not missing. An install would have moved the base above s.height.
	if s.base < h.Base && h.Base <= s.height {
		h.RetainsFrom = max(h.RetainsFrom, h.Base)
	}
	h.PruningHold = n.Final.PruningHold()
	return h
}

func (n *Node) watchHistory(ctx context.Context) {
	start := time.Now()
	for wait.Sleep(ctx, wait.UntilTick(start, historySampleInterval)) {
		n.sampleHistory()
	}
}

func (n *Node) sampleHistory() {
	s := &historySample{base: n.Store.Base(), height: n.Final.Height()}
	// After a read error, assume that all history is retained, so that none of it is given up.
	var err error
	if s.retainsFrom, err = n.Final.RetainFrom(); err != nil {
		s.retainsFrom = 1
	}
	n.historySample.Store(s)
}

// ImportHistory adds older blocks from a history file; see [catchup.Import].
func (b *Backend) ImportHistory(ctx context.Context, r io.Reader) (adminapi.ImportedHistory, error) {
	return catchup.Import(ctx, b.node.CatchupDeps(), r)
}
