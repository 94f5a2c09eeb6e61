package fullnode

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/reads"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// subscriberBuffer is how many events a subscriber may fall behind before its channel is closed. Events for failed
// transactions are dropped earlier than that, but there is room for those of one full batch.
const subscriberBuffer = 2 * api.MaxBatchSize

// Backend provides the public methods that processors and replicas have in common. Both embed it.
// [Node.Connect] sets the Reader, and [Node.Serve] sets the components that the role provides.
type Backend struct {
	*reads.Reader
	server.StatusReporter
	server.Submitter
	server.ClusterReporter
	server.UpgradeReporter
	node *Node
}

// Submit submits a transaction, and returns once it is final on this node or has failed.
func (b *Backend) Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error) {
	got := b.SubmitAll(ctx, []*block.Tx{tx}, api.WaitFinal)[0]
	return got.Receipt, got.Err
}

// SubmitAll parses transactions that originate in this process, and submits them; see [server.Submitter].
func (b *Backend) SubmitAll(ctx context.Context, txs []*block.Tx, wait api.Wait) []api.Outcome {
	return b.SubmitParsed(ctx, b.node.Executor.ParseRequest(txs), wait)
}

// Kill simulates a crash by stopping the node without transferring leadership. It is meant for application tests.
func (b *Backend) Kill() { b.node.Fail(ErrKilled) }

// Started returns a channel that is closed once Run has started all components and the API is listening.
func (b *Backend) Started() <-chan struct{} { return b.node.started }

// APIAddr returns the address that the API listens on, or "" if the node has not started yet.
func (b *Backend) APIAddr() string {
	select {
	case <-b.node.started:
		return b.node.server.Addr().String()
	default:
		return ""
	}
}

// ReadersAddr returns the address of the sync.listen listener, which serves non-members such as replicas, or nil if it
// is not listening.
func (b *Backend) ReadersAddr() net.Addr {
	if a := b.node.readersAddr.Load(); a != nil {
		return *a
	}
	return nil
}

// Subscribe returns a channel that delivers all subsequent events.
func (b *Backend) Subscribe(ctx context.Context) <-chan api.Event {
	return b.node.Events.Subscribe(ctx, subscriberBuffer)
}

// Gatherer returns this node's metrics.
func (b *Backend) Gatherer() prometheus.Gatherer { return b.node.Metrics }

// AddMetrics registers an additional collector, so that its metrics are served along with the node's.
func (b *Backend) AddMetrics(c prometheus.Collector) error { return b.node.Metrics.Register(c) }

// Service is a module that runs alongside the chain, such as the SQL index or a bridge role.
//
// If a service also implements [health.Source], its problems are included in the node's health. If it implements
// [server.Index] or [RouteProvider], it serves the corresponding API routes.
type Service interface {
	prometheus.Collector
	// Run runs the service until ctx is canceled. The node calls it once, before the API starts listening.
	Run(ctx context.Context)
	// Close is called when the node closes, even if Run was never called.
	Close() error
}

// RouteProvider is implemented by a Service that adds endpoints to the API.
type RouteProvider interface{ Routes() []server.ReadRoute }

// Watcher is implemented by a Service that may monitor something outside the chain. A replica with an active Watcher
// keeps running after it has rejected a block. Otherwise, compromised processors could disable the monitoring with a
// single invalid block.
type Watcher interface{ HasWatcher() bool }

// HasWatcher reports whether any of the node's services is an active Watcher.
func (n *Node) HasWatcher() bool {
	return slices.ContainsFunc(n.services, func(s Service) bool {
		w, ok := s.(Watcher)
		return ok && w.HasWatcher()
	})
}

// AddService registers a service. The node then runs it, serves its routes and metrics, and closes it. Call AddService
// before Run.
func (b *Backend) AddService(s Service) error {
	b.node.services = append(b.node.services, s)
	if index, ok := s.(server.Index); ok {
		b.node.server.SetIndex(index)
	}
	if provider, ok := s.(RouteProvider); ok {
		b.node.server.AddRoutes(provider.Routes())
	}
	return b.AddMetrics(s)
}

// FinalChain gives an indexer access to this node's final blocks.
func (b *Backend) FinalChain() *execution.FinalChain { return b.node.Final }

// Reload implements server.AdminNode by calling Config.Reload.
func (b *Backend) Reload(ctx context.Context) (adminapi.ReloadResult, error) {
	if b.node.cfg.Reload == nil {
		return adminapi.ReloadResult{}, apierror.Rejected("this node has no config file to reload")
	}
	return b.node.cfg.Reload(ctx)
}

// DryRun implements server.Application. Replicas and processors both execute the transaction locally.
func (b *Backend) DryRun(ctx context.Context, tx *block.Tx) (api.DryRun, error) {
	result, err := b.Try(ctx, tx, time.Now())
	if err != nil {
		return api.DryRun{}, submit.ClientError(err)
	}
	if b.node.cfg.API.RequireGenesis && !result.Tx.HasGenesisHash() {
		return api.DryRun{}, apierror.GenesisMissing()
	}
	out := api.DryRun{
		DryRun: true, Hash: tx.Hash(), Height: result.Events.Height, Events: api.NewTxEvents(&result.Events, 0),
		Balances: make([]api.BalanceChange, len(result.Balances)),
	}
	for i, c := range result.Balances {
		out.Balances[i] = api.BalanceChange{
			Account: block.Key(c.Account), Asset: c.Asset, Before: c.Before.String(), After: c.After.String(),
		}
	}
	return out, nil
}

// SetRateLimit changes how many requests per second the API accepts from each client (see server.Config).
func (b *Backend) SetRateLimit(perSecond, burst int) { b.node.server.SetRateLimit(perSecond, burst) }

// SetTokens replaces the access tokens that the API and sync.listen accept, and cancels in-flight requests that use a
// removed token.
func (b *Backend) SetTokens(tokens settings.Tokens) { b.node.server.SetTokens(tokens) }

// Tokens returns the accepted access tokens, or nil if requests do not require a token.
func (b *Backend) Tokens() settings.Tokens { return b.node.server.Tokens() }

// SetCertificate replaces the API's TLS certificate. It returns server.ErrNoTLS if the API was started without TLS.
func (b *Backend) SetCertificate(cert tls.Certificate) error {
	return b.node.server.SetCertificate(cert)
}

// SetUpgradeTo changes [Config.UpgradeTo] on a running node.
func (b *Backend) SetUpgradeTo(version string) { b.node.upgradeTo.Store(&version) }

// UpgradeTo returns the current value of [Config.UpgradeTo].
func (b *Backend) UpgradeTo() string { return *b.node.upgradeTo.Load() }

// IsObserver reports whether this node cannot execute blocks yet at state st, and follows the chain only by installing
// snapshots (internals/execution.md U4).
func (b *Backend) IsObserver(st *statemachine.State) bool { return b.node.Executor.NeedsSnapshot(st) }

// CheckExecuted returns nil if this node computed the final state at height h by executing the blocks itself (see
// catchup.CheckExecuted).
func (b *Backend) CheckExecuted(h block.Height) error {
	return catchup.CheckExecuted(b.node.Store, fastsync.TrustedBlockFromPin(b.node.cfg.Sync.Pin), h)
}

// ReplicaReports returns the recent reports of the replicas that follow this node.
func (b *Backend) ReplicaReports() []cluster.ReplicaReport { return b.node.Replicas.Reports() }

// PersistChain returns once all blocks that are final on this node are durable on its disk. A replica otherwise syncs
// them in the background, so a crash can lose the latest ones. PersistChain fails if the store has failed or is closed.
func (b *Backend) PersistChain() error {
	return b.node.Store.Write(blockstore.Batch{}) // batches become durable in order
}

// Status returns the fields of api.Status that describe the local chain. st must be a final state.
func (n *Node) Status(st *statemachine.State) api.Status {
	problems := n.Monitor.Problems()
	versions := n.Executor.CodeVersions()
	out := api.Status{
		ID: n.cfg.ID, Height: st.Height(), Base: n.Store.Base(), TipHash: st.BlockHash(), StateRoot: st.Root(),
		ChainID: st.ChainID(), Genesis: n.Final.Genesis().Hash(), ChainVersion: st.ChainVersion(),
		CodeVersion: strings.Join(versions, ","), CodeVersions: versions,
		PID: os.Getpid(), SupervisorPID: n.cfg.SupervisorPID, Members: []api.Member{},
		Health: health.Summary(problems), Problems: problems,
		Syncing: n.BlocksBehind() > 0,
	}
	ranges := st.Versions()
	for _, v := range ranges[:len(ranges)-1] {
		out.PastVersions = append(out.PastVersions, v.Version)
	}
	if p, busy := n.Installer.Progress(); busy {
		out.Syncing = true
		out.Sync = &api.SyncStatus{
			Height: p.Height, Done: p.Done, Bytes: p.Bytes, Chunks: p.Chunks,
			BytesPerSecond: int64(p.BytesPerSecond), RemainingMs: p.Remaining.Milliseconds(),
		}
	}
	return out
}

// Collector adapts a function to prometheus.Collector. It is used for values that the components track themselves,
// which the function reads at scrape time.
type Collector func(Samples)

// Describe sends nothing, which makes this an unchecked collector: its metrics are described when they are collected.
func (Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c Collector) Collect(ch chan<- prometheus.Metric) { c(ch) }

// NewDesc returns the descriptor for a Collector's metric, adding the "baton_" prefix to name.
func NewDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("baton_"+name, help, labels, nil)
}

// Samples is the channel to which a Collector sends its metrics.
type Samples chan<- prometheus.Metric

// Gauge sends the value of a gauge.
func (s Samples) Gauge(name, help string, v float64) {
	s <- prometheus.MustNewConstMetric(NewDesc(name, help), prometheus.GaugeValue, v)
}

// Counter sends the value of a counter.
func (s Samples) Counter(name, help string, v uint64) {
	s <- prometheus.MustNewConstMetric(NewDesc(name, help), prometheus.CounterValue, float64(v))
}

// BoolToFloat converts a boolean to a gauge value: 1 for true and 0 for false.
func BoolToFloat(ok bool) float64 {
	if ok {
		return 1
	}
	return 0
}

func (n *Node) collectMetrics(s Samples) {
	s.Gauge("ready", "1 while the node can serve reads and get transactions to the leader.",
		BoolToFloat(n.Backend.Ready() == nil))
	s.Gauge("code_missing",
		"1 while this binary lacks the code version that the next block requires. Install the newer binary.",
		BoolToFloat(n.CheckAppVersion() != nil))
	s.Gauge("height", "Height of the latest final block on this node.", float64(n.Final.Height()))
	s.Gauge("leader_height", "Latest final height that the leader is known to have.",
		float64(n.role.Follower.View().LeaderHeight))
	s.Counter("state_cache_misses_total",
		"State tree nodes read from the store because they were not in the state cache.",
		n.Final.State().Map().CacheMisses())
	s.Gauge("base_height", "Lowest height from which all blocks are stored.", float64(n.Store.Base()))
	if u, err := n.Store.DiskUsage(); err == nil {
		s.Gauge("disk_store_bytes", "Size of the data directory in bytes.", float64(u.StoreBytes))
		s.Gauge("disk_free_bytes", "Free bytes on the file system of the data directory.", float64(u.FreeBytes))
	}
}
