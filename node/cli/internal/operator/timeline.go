package operator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/internal/cluster/timeline"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// Timeline merges the event timelines of all members that respond. If the local node does not respond, its journal is
// read from disk. If since is not 0, events older than that are left out. missing lists each node whose events could
// not be fetched, with the reason.
func (n *Node) Timeline(ctx context.Context, since time.Duration,
) (entries []adminapi.TimelineEntry, missing []string, err error) {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return nil, nil, err
	}
	responses, err := Inspect[[]adminapi.TimelineEntry](ctx, n, adminapi.TopicTimeline)
	missing = []string{}
	if err != nil && cfg.IsReplica() {
		return nil, nil, err
	} else if err != nil {
		missing = append(missing, "the other nodes: "+admin.OneLine(err))
	}
	var records [][]adminapi.TimelineEntry
	local := false
	for _, a := range responses {
		if a.Value != nil {
			records = append(records, *a.Value)
			local = local || a.ID == cfg.ID
		} else if a.ID != cfg.ID {
			missing = append(missing, health.FormatMember(a.ID, a.Addr)+": "+a.Error)
		}
	}
	if !local {
		journal, err := timeline.Open(blockstore.Disk(), cfg.Paths().MetaDir, cfg.ID)
		if err != nil {
			return nil, nil, fmt.Errorf("history of %s: %w", cfg.ID, err)
		}
		records = append(records, journal.Entries())
	}
	entries = slices.DeleteFunc(timeline.Merge(records...), func(e adminapi.TimelineEntry) bool {
		return since > 0 && time.Since(time.UnixMilli(e.Time)) > since
	})
	return entries, missing, nil
}
