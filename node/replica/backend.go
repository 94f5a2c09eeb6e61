package replica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/catchup"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/raftify/core"
)

var _ api.Backend = (*Replica)(nil)

const (
	// readyLag is how many blocks a ready replica may be behind the cluster.
	readyLag = 50
	// readyAge is how old its view of the cluster may be. A processor sends one ten times a second.
	readyAge = 3 * time.Second
	// subscriberBuffer is how many events a subscriber may fall behind.
	subscriberBuffer = 256
)

// viewed publishes a new view of the cluster.
func (r *Replica) viewed(v *view) {
	r.leaders.Record(v.Leader, core.Term(v.Term), v.at)
	if r.watchers.Active() {
		c := r.Cluster()
		r.watchers.PublishLatest(&c)
	}
}

// outdated returns why this program cannot follow the chain any further, nil if it can (PROTOCOL U3).
func (r *Replica) outdated() error {
	err := execution.MissingCode(r.ex, r.State())
	if err != nil && !r.observes() {
		return fmt.Errorf("%w; replicas are upgraded first, before the processors", err)
	}
	return err
}

// observes reports whether this program has only code for later blocks. Then it installs each newer state (PROTOCOL
// U4).
func (r *Replica) observes() bool { return r.ex.Observes(r.State()) }

// CheckExecuted returns nil if this replica has computed its state of a height itself, see catchup.CheckExecuted.
func (r *Replica) CheckExecuted(h block.Height) error {
	return catchup.CheckExecuted(r.store, r.cfg.Sync.Pin, h)
}

// Ready returns nil if this replica has caught up with a cluster that has a leader.
func (r *Replica) Ready() error {
	if err := r.outdated(); err != nil {
		return err
	}
	v, own := r.upstream.view(), r.State().Height()
	switch {
	case time.Since(v.at) > readyAge:
		return errors.New("cut off from the processors")
	case v.Leader == "":
		return errors.New("the processors have no leader")
	case r.contradicted():
		return execution.ErrOtherHistory
	case v.highest > own+readyLag:
		return fmt.Errorf("%d blocks behind the processors", v.highest-own)
	}
	return nil
}

// Status returns the status of this replica, and the members as a processor has reported them.
func (r *Replica) Status() api.Status {
	v, st := r.upstream.view(), r.State()
	out := api.Status{
		ID: r.cfg.ID, State: wire.StateReplica, Term: v.Term, Leader: v.Leader, Height: st.Height(),
		Base: r.store.Base(), TipHash: st.BlockHash(),
		StateRoot: st.Root(), ChainID: st.ChainID(), Genesis: r.chain.Final().Genesis().Hash(),
		ChainVersion: st.ChainVersion(), CodeVersion: strings.Join(r.ex.CodeVersions(), ","),
		CodeVersions:  r.ex.CodeVersions(),
		ConfigVersion: v.ConfigVersion, Quorum: v.Quorum, PID: os.Getpid(), SupervisorPID: r.cfg.SupervisorPID,
		Members: []api.Member{},
		Syncing: v.highest > st.Height()+readyLag, Invited: v.Invited, Removed: v.Removed, Health: "ok",
	}
	if time.Since(v.at) > readyAge {
		out.Leader = ""
	}
	if p, busy := r.installer.Progress(); busy {
		out.Syncing = true
		out.Sync = &wire.SyncStatus{
			Height: p.Height, Done: p.Done, Bytes: p.Bytes, Pieces: p.Pieces,
			BytesPerSecond: int64(p.BytesPerSecond), RemainingMs: p.Remaining.Milliseconds(),
		}
	}
	for _, m := range v.Members {
		out.Members = append(out.Members,
			api.Member{ID: m.ID, Voter: m.Voter, Alive: m.Alive, Height: m.Height, Held: m.Held})
	}
	if err := r.repairer.Failure(); err != nil {
		out.Health = err.Error()
	}
	return out
}

// Cluster returns the members as a processor has reported them, with the chain of this replica.
func (r *Replica) Cluster() api.Cluster {
	v, st := r.upstream.view(), r.State()
	out, age := v.Cluster, time.Since(v.at)
	out.Node, out.Height, out.TipHash, out.StateRoot = r.cfg.ID, st.Height(), st.BlockHash(), st.Root()
	out.Time, out.ChainID, out.ChainVersion = time.Now().UnixMilli(), st.ChainID(), st.ChainVersion()
	if age > readyAge {
		out.Leader = ""
	}
	out.Members = make([]wire.ClusterMember, len(v.Members))
	for i, m := range v.Members {
		if m.HeardMs >= 0 {
			m.HeardMs += age.Milliseconds()
		}
		m.Alive = m.Alive && age <= readyAge
		out.Members[i] = m
	}
	return out
}

// WatchCluster returns the same several times a second.
func (r *Replica) WatchCluster(ctx context.Context) <-chan *api.Cluster {
	ch := r.watchers.Subscribe(ctx, 1)
	c := r.Cluster()
	r.watchers.PublishLatest(&c)
	return ch
}

// Leaders returns who led when, as this replica has learned it since it started.
func (r *Replica) Leaders() api.Leaders { return r.leaders.Leaders(r.cfg.ID, time.Now()) }

// HoldsLease returns false: a replica never leads.
func (r *Replica) HoldsLease(context.Context) bool { return false }

// Subscribe returns the events from now on.
func (r *Replica) Subscribe(ctx context.Context) <-chan api.Event {
	return r.events.Subscribe(ctx, subscriberBuffer)
}

// Gatherer returns the metrics.
func (r *Replica) Gatherer() prometheus.Gatherer { return r.metrics }

// AddMetrics adds the metrics of something else in this process.
func (r *Replica) AddMetrics(c prometheus.Collector) error { return r.metrics.Register(c) }

// collector reads the metrics when they are requested.
type collector func(ch chan<- prometheus.Metric)

// Describe sends nothing, which makes this an unchecked collector.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) { c(ch) }

func (r *Replica) collect(ch chan<- prometheus.Metric) {
	gauge := func(name, help string, v float64) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc("baton_"+name, help, nil, nil), prometheus.GaugeValue, v)
	}
	truth := func(ok bool) float64 {
		if ok {
			return 1
		}
		return 0
	}
	v := r.upstream.view()
	gauge("ready", "1 while the node is caught up and in contact with a leader.", truth(r.Ready() == nil))
	gauge("code_missing", "1 while this program lacks the code of the next block: install the newer one.",
		truth(r.outdated() != nil))
	gauge("height", "Newest final height.", float64(r.State().Height()))
	gauge("leader_height", "Newest final height that the leader is known to have.", float64(v.highest))
	gauge("base_height", "Lowest height from which on all blocks are stored.", float64(r.store.Base()))
	if u, err := r.store.DiskUsage(); err == nil {
		gauge("disk_store_bytes", "Bytes that the data folder takes.", float64(u.StoreBytes))
		gauge("disk_free_bytes", "Bytes that are free on its file system.", float64(u.FreeBytes))
	}
}
