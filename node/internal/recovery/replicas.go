package recovery

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/server"
)

// This file compares the surviving chain with the chains of the running replicas (internals/recovery.md F15).

// listenForReplicas accepts the replicas' reports on sync.listen, as the running node would, until stop is called.
func (c *Config) listenForReplicas(ctx context.Context, into *cluster.ReplicaTracker) (stop func(), err error) {
	if c.Sync.Listen == "" {
		return func() {}, nil
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+cluster.ReportPath, func(w http.ResponseWriter, r *http.Request) { into.Receive(w, r) })
	listener, err := server.StartProtected(ctx, c.serverConfig(), c.Sync.Listen, settings.ScopeMonitor, mux, c.Logger)
	if err != nil {
		return nil, fmt.Errorf("listen for replicas on sync.listen: %w", err)
	}
	return func() { listener.Close(ctx) }, nil
}

// latestReports returns the latest report of each replica among direct and the reports that nodes have passed on.
func latestReports(direct []cluster.ReplicaReport, nodes []*NodeStatus) []cluster.ReplicaReport {
	all := slices.Clone(direct)
	for _, s := range nodes {
		all = append(all, s.Replicas...)
	}
	slices.SortFunc(all, func(a, b cluster.ReplicaReport) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Addr, b.Addr), cmp.Compare(a.AgeMs, b.AgeMs))
	})
	return slices.CompactFunc(all, func(a, b cluster.ReplicaReport) bool { return a.ID == b.ID && a.Addr == b.Addr })
}

// ReplicaCopy is a running replica that may hold final blocks which the best disk lacks.
type ReplicaCopy struct {
	cluster.ReplicaReport
	// ExportFlags are the flags with which `block export` on the replica saves those blocks.
	ExportFlags string `json:"export_flags"`
	// ReplacesDisk is set if the export may not link to the disk's chain, so that the disk must be moved aside.
	ReplacesDisk bool `json:"replaces_disk,omitempty"`
}

// replicaAheadOf returns the replica with the best chain among those that may hold a block which disk lacks, or nil.
func replicaAheadOf(disk *NodeStatus, reports []cluster.ReplicaReport, backups Backups) *ReplicaCopy {
	ahead := slices.DeleteFunc(slices.Clone(reports), func(r cluster.ReplicaReport) bool {
		if r.Chain == nil { // only stopping such a replica ends the refusal
			return r.AgeMs > listenDuration.Milliseconds()
		}
		return !disk.lacksBlocksOf(r.Chain) || backups.hasUndone(r.Chain.Served, r.Chain.Height)
	})
	if len(ahead) == 0 {
		return nil
	}
	chainOf := func(r cluster.ReplicaReport) *cluster.ReplicaChain { return cmp.Or(r.Chain, &cluster.ReplicaChain{}) }
	best := &ReplicaCopy{ExportFlags: "--out blocks"}
	best.ReplicaReport = slices.MaxFunc(ahead, func(a, b cluster.ReplicaReport) int {
		x, y := chainOf(a), chainOf(b)
		return cmp.Or(cmp.Compare(x.Served, y.Served), cmp.Compare(x.Height, y.Height), cmp.Compare(y.Base, x.Base))
	})
	switch c, next := best.Chain, disk.Final.Height+1; {
	case c == nil:
	case c.Served == disk.Served && c.Base <= next:
		best.ExportFlags = fmt.Sprintf("--from %d --out blocks", next)
	default:
		best.ExportFlags, best.ReplacesDisk = "--state --out blocks", disk.Position.Tip.Height > 0
	}
	return best
}

// lacksBlocksOf reports whether a replica's chain contains a block that s lacks, and that no earlier recovery has
// already given up.
func (s *NodeStatus) lacksBlocksOf(c *cluster.ReplicaChain) bool {
	if c.Served != s.Served {
		return c.Served > s.Served
	}
	abandoned := s.Formation != nil && c.Served < s.Formation.Term && c.Height > s.Formation.Tip.Height
	return !abandoned && c.Height > s.Final.Height && !s.hasRecentBlock(Ref{c.Height, c.Hash})
}

// checkNotBehindReplica returns ErrRefused if a running replica may hold a final block that this node's chain lacks.
func checkNotBehindReplica(own *NodeStatus, reports []cluster.ReplicaReport, o *Options) error {
	r := replicaAheadOf(own, reports, o.Backups)
	if r == nil || o.Force.Replica || o.isRollback() {
		return nil
	}
	problem, first := "does not report its height, because it runs an earlier release", "stop the replica, "
	if r.Chain != nil {
		problem, first = fmt.Sprintf("has blocks up to %d that this node lacks", r.Chain.Height), ""
	}
	if r.ReplacesDisk && o.Origin == nil { // the export may replace a restored state, which the backup still has
		first = "move this node's data directory aside and keep it, "
	}
	return fmt.Errorf("%w: the replica %.64s at %.64s %s: run `block export %s` there, %scopy the file here, and add "+
		"`--from blocks` (`--force replica` would lose the blocks above %d)",
		ErrRefused, r.ID, r.Addr, problem, r.ExportFlags, first, own.Final.Height)
}
