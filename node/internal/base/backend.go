package base

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/catchup/statesync"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/reads"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/node/settings"
)

const (
	// ReadyLag is how many blocks a ready node may be behind the leader.
	ReadyLag = 50
	// subscriberBuffer is how many events a subscriber may fall behind. Then its channel is closed. It misses
	// the events of failed transactions earlier, but has room for those of one list.
	subscriberBuffer = 2 * api.MaxList
)

// Backend has the public methods that a processor and a replica share. Both embed it.
type Backend struct {
	*reads.Reader
	base *Base
}

// Kill stops the node as a crash does: it does not transfer the leadership. It is for tests of applications.
func (b *Backend) Kill() { b.base.Fail(ErrKilled) }

// Started returns a channel that is closed when Run has started everything and the API listens.
func (b *Backend) Started() <-chan struct{} { return b.base.up }

// APIAddr returns the address that the API listens on, "" before Started.
func (b *Backend) APIAddr() string {
	select {
	case <-b.base.up:
		return b.base.server.Addr().String()
	default:
		return ""
	}
}

// ReadersAddr returns the address of the listener for nodes that are no members, nil while there is none.
func (b *Backend) ReadersAddr() net.Addr {
	if a := b.base.readersAddr.Load(); a != nil {
		return *a
	}
	return nil
}

// Subscribe returns the events from now on.
func (b *Backend) Subscribe(ctx context.Context) <-chan api.Event {
	return b.base.Events.Subscribe(ctx, subscriberBuffer)
}

// Gatherer returns this node's metrics.
func (b *Backend) Gatherer() prometheus.Gatherer { return b.base.Metrics }

// AddMetrics adds the metrics of something else in this process.
func (b *Backend) AddMetrics(c prometheus.Collector) error { return b.base.Metrics.Register(c) }

// Service is a module that runs beside the chain, such as the index or the roles of a bridge.
//
// A service that is also a [health.Source] reports its problems in the node's health. One that is a [server.Index] or a
// [server.Bridges] answers the routes of that name.
type Service interface {
	prometheus.Collector
	// Run works until ctx ends. The node calls it once, before its API listens.
	Run(ctx context.Context)
	// Close is called when the node closes, also if Run was not.
	Close() error
}

// Watcher is a Service that may watch something outside of the chain. Its replica then stays up after it has refused a
// block: otherwise hacked processors could end the watch with one block.
type Watcher interface{ Watches() bool }

// Watches reports whether a service of the node is a Watcher that watches.
func (b *Base) Watches() bool {
	return slices.ContainsFunc(b.services, func(s Service) bool {
		w, ok := s.(Watcher)
		return ok && w.Watches()
	})
}

// AddService gives the node a service, which it runs, serves and closes. Call it before Run.
func (b *Backend) AddService(s Service) error {
	b.base.services = append(b.base.services, s)
	if index, ok := s.(server.Index); ok {
		b.base.server.SetIndex(index)
	}
	if bridges, ok := s.(server.Bridges); ok {
		b.base.server.SetBridges(bridges)
	}
	return b.AddMetrics(s)
}

// FinalChain returns the final blocks that this node has, for an index.
func (b *Backend) FinalChain() *execution.FinalChain { return b.base.Final }

// Leaders returns who led when, as this node has seen it since it started.
func (b *Backend) Leaders() api.Leaders { return b.base.Leaders.Leaders(b.base.cfg.ID, time.Now()) }

// Reload implements server.AdminBackend with Config.Reload.
func (b *Backend) Reload(ctx context.Context) (api.Reloaded, error) {
	if b.base.cfg.Reload == nil {
		return api.Reloaded{}, api.Rejected("this node has no configuration to read again")
	}
	return b.base.cfg.Reload(ctx)
}

// DryRun implements server.Backend. A replica and a processor both execute the transaction themselves.
func (b *Backend) DryRun(ctx context.Context, tx *block.Tx) (api.DryRun, error) {
	result, err := b.Try(ctx, tx, time.Now())
	if err != nil {
		return api.DryRun{}, submit.ClientError(err)
	}
	if b.base.cfg.API.RequireGenesis && !result.Tx.NamesGenesis() {
		return api.DryRun{}, api.GenesisMissing()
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

// SetPendingRestart sets what the node reports as [api.NodeReport.PendingRestart].
func (b *Backend) SetPendingRestart(changes []string) { b.base.pendingRestart.Store(&changes) }

// PendingRestart returns the last argument of [Backend.SetPendingRestart].
func (b *Base) PendingRestart() []string {
	if changes := b.pendingRestart.Load(); changes != nil {
		return *changes
	}
	return nil
}

// SetRateLimit changes how many requests a second the API accepts from one client, see server.Config.
func (b *Backend) SetRateLimit(perSecond, burst int) { b.base.server.SetRateLimit(perSecond, burst) }

// SetTokens replaces the valid tokens of the API and of sync.listen, and ends the requests of those that are gone.
func (b *Backend) SetTokens(tokens settings.Tokens) { b.base.server.SetTokens(tokens) }

// Tokens returns the valid tokens, nil if requests need none.
func (b *Backend) Tokens() settings.Tokens { return b.base.server.Tokens() }

// SetCertificate replaces the API's certificate; server.ErrNoTLS when it was started without one.
func (b *Backend) SetCertificate(cert tls.Certificate) error {
	return b.base.server.SetCertificate(cert)
}

// CheckExecuted returns nil if this node has computed its final state of a height itself, see catchup.CheckExecuted.
func (b *Backend) CheckExecuted(h block.Height) error {
	return catchup.CheckExecuted(b.base.Store, statesync.Pinned(b.base.cfg.Sync.Pin), h)
}

// Status returns the part of the status that is about the own chain. st is a final state.
func (b *Base) Status(st *chain.State) api.Status {
	problems := b.Monitor.Problems()
	versions := b.Executor.CodeVersions()
	out := api.Status{
		ID: b.cfg.ID, Height: st.Height(), Base: b.Store.Base(), TipHash: st.BlockHash(), StateRoot: st.Root(),
		ChainID: st.ChainID(), Genesis: b.Final.Genesis().Hash(), ChainVersion: st.ChainVersion(),
		CodeVersion: strings.Join(versions, ","), CodeVersions: versions,
		PID: os.Getpid(), SupervisorPID: b.cfg.SupervisorPID, Members: []api.Member{},
		Health: health.Summary(problems), Problems: problems,
		Syncing: b.role.Follower.View().LeaderHeight > st.Height()+ReadyLag,
	}
	if p, busy := b.Installer.Progress(); busy {
		out.Syncing = true
		out.Sync = &api.SyncStatus{
			Height: p.Height, Done: p.Done, Bytes: p.Bytes, Chunks: p.Chunks,
			BytesPerSecond: int64(p.BytesPerSecond), RemainingMs: p.Remaining.Milliseconds(),
		}
	}
	return out
}

// Collector collects the metrics whose values the parts keep themselves. It reads them when they are requested.
type Collector func(Samples)

// Describe sends nothing, which makes this an unchecked collector: its metrics are described when they are collected.
func (Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c Collector) Collect(ch chan<- prometheus.Metric) { c(ch) }

// Desc describes a metric of a Collector.
func Desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("baton_"+name, help, labels, nil)
}

// Samples receives the values of a Collector.
type Samples chan<- prometheus.Metric

// Gauge sends the value of a gauge.
func (s Samples) Gauge(name, help string, v float64) {
	s <- prometheus.MustNewConstMetric(Desc(name, help), prometheus.GaugeValue, v)
}

// Counter sends the value of a counter.
func (s Samples) Counter(name, help string, v uint64) {
	s <- prometheus.MustNewConstMetric(Desc(name, help), prometheus.CounterValue, float64(v))
}

// Truth returns the value of a gauge that is 1 while a condition holds.
func Truth(ok bool) float64 {
	if ok {
		return 1
	}
	return 0
}

func (b *Base) collect(s Samples) {
	s.Gauge("ready", "1 while the node is caught up and in contact with a leader.", Truth(b.role.Node.Ready() == nil))
	s.Gauge("code_missing", "1 while this program lacks the code of the next block: install the newer one.",
		Truth(b.MissingCode() != nil))
	s.Gauge("height", "Height of the latest final block on this node.", float64(b.Final.Height()))
	s.Gauge("leader_height", "Latest final height that the leader is known to have.",
		float64(b.role.Follower.View().LeaderHeight))
	s.Gauge("base_height", "Lowest height from which all blocks are stored.", float64(b.Store.Base()))
	if u, err := b.Store.DiskUsage(); err == nil {
		s.Gauge("disk_store_bytes", "Size of the data directory in bytes.", float64(u.StoreBytes))
		s.Gauge("disk_free_bytes", "Free bytes on the file system of the data directory.", float64(u.FreeBytes))
	}
}
