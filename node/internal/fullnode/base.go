// Package fullnode contains the components that processors and replicas share: the store, the executor, the final
// chain, reads, repair, catch-up and the servers. A [Role] supplies new blocks. A processor (package processor) gets
// them through election and replication, and a replica (package replica) fetches the blocks that the processors have
// signed.
//
// The owner of a Base calls Open, restores the final chain and calls Connect. It then calls StartTasks, Run, Drain and
// Stop, in that order, and finally closes Store. Applications need only [Config] and the methods of [Backend].
package fullnode

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/catchup/repair"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/reads"
	"github.com/baton-ha/baton/node/internal/reads/lookup"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// ErrKilled is returned by Run after Kill.
var ErrKilled = errors.New("the node was killed")

// Base holds the components that every node has, whether it is a processor or a replica. Its fields do not change once
// it is running.
type Base struct {
	// These fields are set by Open.
	Backend  *Backend
	Store    *blockstore.Store
	Executor *statemachine.Executor
	Repairer *repair.Repairer
	Events   pubsub.Topic[api.Event] // events for API subscribers
	Leaders  *cluster.LeaderHistory
	Metrics  *prometheus.Registry
	Monitor  *health.Monitor
	// Fingerprints caches the result of Executor.Fingerprints.
	Fingerprints map[string]string

	// These fields are set by Connect.
	Final     *execution.FinalChain
	History   *lookup.History
	Scrubber  *repair.Scrubber
	Installer *catchup.Installer
	Backfill  *catchup.Backfill
	Sync      *fastsync.Server
	role      Role
	server    *server.Server
	admin     *server.Admin
	services  []Service

	pendingRestart atomic.Pointer[[]string]
	historySample  atomic.Pointer[historySample]

	cfg   *Config
	files FDLimits

	ctx         context.Context // passed to all background tasks
	cancel      context.CancelFunc
	tasks       sync.WaitGroup
	started     chan struct{}               // closed once the API is listening
	fatal       chan error                  // the first error that stops the node
	election    atomic.Pointer[driver.Node] // see SetElection
	readersAddr atomic.Pointer[net.Addr]    // see serveReaders
}

// Role contains the components that differ between a processor and a replica.
type Role struct {
	// API and Admin are what the node serves on its HTTP API and on its admin socket.
	API   server.Backend
	Admin server.AdminBackend
	// Node is the processor or replica itself.
	Node interface {
		Ready() error
		CheckFork() error
		Cluster() api.Cluster
		// Disabled returns the message types that operators have disabled for the given application version.
		Disabled(version string) []string
		// Submit submits a transaction, and returns when it is final.
		Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error)
	}
	Follower catchup.Follower
	Health   health.Source
	// Election, Members and Backups are nil on a replica.
	Election catchup.Election
	Members  catchup.Members
	Backups  execution.Backups
	// Remote reaches the other members on a processor, or the upstream processors on a replica.
	Remote interface {
		lookup.Remote
		catchup.Archive
		reads.Leader
	}
	// Blocks fetches individual blocks, and Snapshots fetches snapshots. Create both with NewSyncClient.
	Blocks, Snapshots *fastsync.Client
}

// Open opens the data directory. cfg must be valid, and the returned Base keeps a reference to it.
func Open(cfg *Config, files FDLimits) (_ *Base, err error) {
	b := &Base{
		Leaders: cluster.NewLeaderHistory(time.Now()), Metrics: prometheus.NewRegistry(),
		cfg: cfg, files: files,
		started: make(chan struct{}), fatal: make(chan error, 1),
	}
	b.Backend = &Backend{base: b}
	b.Monitor = health.NewMonitor(cfg.Logger, b.Metrics)
	if d := cfg.LastCrash; !d.Time.IsZero() {
		b.Monitor.Note("", d.Problem(), time.Until(d.Time.Add(execution.ProblemTTL)))
	}
	if b.Executor, err = cfg.NewExecutor(); err != nil {
		return nil, err
	}
	b.Fingerprints = b.Executor.Fingerprints()
	b.Store, err = blockstore.Open(blockstore.Options{
		Dir: cfg.DataDir, FS: cfg.Machine.Disk, CacheBytes: int64(cfg.Limits.StoreCacheBytes), OpenFiles: files.Store,
		Fatal: b.Fail, Logger: cfg.Logger,
	})
	if err != nil {
		return nil, b.WrapDirError(err)
	}
	b.sizeStateCache()
	b.warnIfNoBlockZero()
	if cfg.Retention.UnsafeNoMinimum {
		cfg.Logger.Warn().Stringer("period", cfg.Retention.Period.Std()).
			Msg("using an unsafe retention period that is meant only for tests")
	}
	b.Repairer = repair.New(repair.Config{
		Store: b.Store, Signers: cfg.Genesis.Signers(), Genesis: b, Logger: cfg.Logger,
	})
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b, nil
}

// sizeStateCache determines and logs the size of the state cache. It stores the size in the config, so that the cache
// of a snapshot that is installed later has the same size.
func (b *Base) sizeStateCache() {
	bytes, source := b.cfg.Limits.StateCache()
	b.cfg.Limits.StateCacheBytes = bytes
	b.cfg.Logger.Info().Int("mib", bytes>>20).Str("source", source).Msg("state cache size")
}

// warnIfNoBlockZero logs a warning if the genesis file has no valid "block0" section. It suggests a value only if
// the directory contains committed blocks. An empty directory derives block 0 from the current Genesis function, which
// may no longer produce the chain's real block 0.
func (b *Base) warnIfNoBlockZero() {
	source := b.Executor.GenesisSource()
	if b.cfg.Genesis.BlockZero.Source == source {
		return
	}
	advice := "add the section that `config check` prints on a node that has blocks"
	if zero, _ := b.Store.GenesisFrom(source); zero != nil && b.Store.Committed().Height > 0 {
		advice = fmt.Sprintf(`set "block0": %v`,
			chain.BlockZeroRecord{Source: source, StateRoot: zero.Header.StateRoot})
	}
	b.cfg.Logger.Warn().Msg("the genesis file has no valid block0 section, so an empty node cannot join after the " +
		"application's Genesis function has changed; in every copy of the file, " + advice)
}

// WrapDirError wraps err with the path of the data directory. If the directory is a stale copy, it also suggests the
// command that replaces it.
func (b *Base) WrapDirError(err error) error {
	if errors.Is(err, driver.ErrStaleDir) {
		err = fmt.Errorf("%w; %s", err, blockstore.ReinitHint)
	}
	return fmt.Errorf("data directory %s: %w", b.cfg.DataDir, err)
}

// Logger returns a logger that tags each line with the given component name.
func (b *Base) Logger(component string) zerolog.Logger {
	return b.cfg.Logger.With().Str("component", component).Logger()
}

// MakeGenesis recomputes block 0, so that a corrupt copy can be repaired.
func (b *Base) MakeGenesis() (*block.Block, error) { return b.Executor.BlockZero(nil) }

// ExecutionConfig returns the execution settings for a node that neither votes nor signs. A processor adds its own
// settings to the result.
func (b *Base) ExecutionConfig(o execution.Observer) execution.Config {
	return execution.Config{
		ID: b.cfg.ID, Sections: b.cfg.Sections, Trusted: fastsync.TrustedBlockFromPin(b.cfg.Sync.Pin).Check,
		MayObserve: true, Store: b.Store, Executor: b.Executor, Repairer: b.Repairer, Owner: b, Observer: o,
		Supervisor: b.cfg.Supervisor, Monitor: b.Monitor, Metrics: b.Metrics, Stopping: b.ctx.Done(),
		Logger: b.cfg.Logger, Status: b.cfg.Status, Interrupt: b.cfg.Interrupt, MachineClock: b.cfg.Machine.Clock,
	}
}

// NewSyncClient returns a client that fetches and verifies blocks and snapshots from peers. genesis is the hash of
// block 0.
func (b *Base) NewSyncClient(genesis block.Hash, peers fastsync.PeerList) *fastsync.Client {
	return fastsync.NewClient(fastsync.ClientConfig{
		ChainID: b.cfg.Genesis.ChainID, Genesis: genesis, Signers: b,
		Trusted: fastsync.TrustedBlockFromPin(b.cfg.Sync.Pin),
		Cluster: b, Peers: peers, Net: b.cfg.Machine.Net, Token: b.cfg.Token, Logger: b.Logger("sync"),
	})
}

// Signers returns the processor keys according to the final chain, or according to the genesis file if Connect has not
// been called yet.
func (b *Base) Signers() block.Signers {
	if b.Final == nil {
		return b.cfg.Genesis.Signers()
	}
	return b.Final.Signers()
}

// Connect creates the components that depend on the final chain or on the node's Role. It does not start anything.
func (b *Base) Connect(final *execution.FinalChain, head Role) (err error) {
	cfg, genesis := b.cfg, final.Genesis().Hash()
	b.Final = final
	b.role = head
	b.Repairer.Connect(final, head.Blocks)
	b.History = lookup.NewHistory(lookup.Config{
		Store: b.Store, Chain: final, Repairer: b.Repairer, Remote: head.Remote, Blocks: head.Blocks,
		Logger: b.Logger("lookup"),
	})
	b.Scrubber = repair.NewScrubber(cfg.Scrub, b.Repairer, genesis)
	b.Installer = catchup.NewInstaller(cfg.Sync, b.CatchupDeps())
	b.Backfill = catchup.NewBackfill(b.CatchupDeps())
	b.Backend.Reader = reads.New(reads.Config{
		Store: b.Store, Final: final, History: b.History, Executor: b.Executor, Repairer: b.Repairer,
		Leader: head.Remote, Node: head.Node, Supervisor: cfg.Supervisor, Logger: cfg.Logger,
	})
	b.Sync = fastsync.NewServer(fastsync.ServerConfig{
		Store: b.Store, Chain: final, Signers: final, Cluster: b, Repairer: b.Repairer,
		ChainID: cfg.Genesis.ChainID, Genesis: genesis, Rate: int64(cfg.Sync.Rate), Logger: b.Logger("sync"),
	})
	b.sampleHistory()
	b.registerMetrics()
	if b.server, err = server.New(cfg.apiConfig(), head.API, b.Executor, b.Logger("api")); err != nil {
		return fmt.Errorf("api: %w", err)
	}
	b.admin = server.NewAdmin(cfg.DataDir, head.Admin, b.Logger("admin"))
	b.admin.ServeAPI(b.server)
	return nil
}

// CatchupDeps returns the dependencies of package catchup.
func (b *Base) CatchupDeps() catchup.Deps {
	h := &b.role
	var archive catchup.Archive = h.Remote
	if wrap := b.cfg.Machine.WrapArchive; wrap != nil {
		archive = wrap(archive)
	}
	return catchup.Deps{
		Store: b.Store, Chain: b.Final, Executor: b.Executor, Repairer: b.Repairer, Owner: b, Monitor: b.Monitor,
		Follower: h.Follower, Election: h.Election, Members: h.Members, Snapshots: h.Snapshots, Archive: archive,
		CheckpointEvery: block.Height(b.cfg.State.CheckpointBlocks), Backups: h.Backups, Logger: b.cfg.Logger,
	}
}

// SetElection registers a processor's election, so that Fail stops it too. If Fail has already been called,
// SetElection returns that error. This can happen because the store may fail before all components have been created.
func (b *Base) SetElection(e *driver.Node) error {
	b.election.Store(e)
	select {
	case err := <-b.fatal:
		return err
	default:
		return nil
	}
}

// ClusterID returns the id of this node's cluster, or the zero value if the node is not a member of a cluster.
func (b *Base) ClusterID() core.ClusterID {
	if e := b.election.Load(); e != nil {
		return e.Status().ClusterID
	}
	return core.ClusterID{}
}

// ClusterName returns the hex-encoded cluster id, or "" if the node is not a member of a cluster.
func (b *Base) ClusterName() string {
	if id := b.ClusterID(); id != (core.ClusterID{}) {
		return hex.EncodeToString(id[:])
	}
	return ""
}

// CheckAppVersion returns an error that explains why this binary cannot execute the next block, or nil if it can.
func (b *Base) CheckAppVersion() error {
	return execution.CheckNextVersion(b.Executor, b.Final.State())
}

// Fail stops the election immediately and makes Run return err. If it is called more than once, the first error wins.
func (b *Base) Fail(err error) {
	if errors.Is(err, driver.ErrStaleDir) {
		err = b.WrapDirError(err)
	}
	select {
	case b.fatal <- err:
	default:
	}
	if e := b.election.Load(); e != nil {
		e.Fail(err)
	}
}

// Context returns the context shared by all background tasks. Stop cancels it.
func (b *Base) Context() context.Context { return b.ctx }

// Go runs each task on a goroutine of its own. Stop waits for them.
func (b *Base) Go(tasks ...func(context.Context)) {
	for _, task := range tasks {
		b.tasks.Go(func() { task(b.ctx) })
	}
}

// StartTasks starts repair, catch-up, the health monitor and the services. Call it before Run. Unlike the other tasks,
// the services stop as soon as ctx is canceled, so that a bridge submitter does not start a payment while the node is
// shutting down.
func (b *Base) StartTasks(ctx context.Context) {
	b.Go(b.Repairer.Run, b.Scrubber.Run, b.Installer.Run, b.Backfill.Run, b.watchHistory, b.runMonitor)
	for _, s := range b.services {
		b.Go(func(task context.Context) {
			task, cancel := context.WithCancel(task)
			defer cancel()
			defer context.AfterFunc(ctx, cancel)()
			s.Run(task)
		})
	}
}

// Run starts the servers and blocks until ctx is canceled, in which case it returns nil. If the node has to stop, it
// returns execution.ErrStateCorrupt or the error of the component that failed. Either way, all components keep running
// until Drain and Stop are called.
func (b *Base) Run(ctx context.Context) error {
	if err := b.startServers(ctx); err != nil {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // a shutdown that interrupts startup is not a failure
		}
		return err
	}
	close(b.started)
	b.cfg.Logger.Info().Str("api", b.Backend.APIAddr()).Uint64("height", uint64(b.Final.Height())).
		Str("version", b.cfg.Version).Msg("node started")
	return b.Wait(ctx)
}

// startServers starts the sync.listen listener, the admin socket and the API. Canceling ctx interrupts host name
// lookups and the check for a stale admin socket.
func (b *Base) startServers(ctx context.Context) error {
	if err := b.serveReaders(ctx); err != nil {
		return err
	}
	if b.cfg.Machine.Net == nil {
		if err := b.admin.Start(ctx); err != nil {
			return err
		}
	}
	return b.server.Start(ctx)
}

// Wait blocks until ctx is canceled or a component fails, as Run does after starting the servers. A node that keeps
// running after an error can call it to resume waiting.
func (b *Base) Wait(ctx context.Context) error {
	var err error
	select {
	case <-ctx.Done():
	case cause := <-b.Repairer.StateLost():
		err = errors.Join(execution.ErrStateCorrupt, cause)
	case err = <-b.fatal:
	case err = <-b.server.Failed():
	case err = <-b.admin.Failed():
	}
	return err
}

// serveReaders starts the sync.listen listener, which serves snapshots and final blocks to non-members, such as
// replicas, until the node stops.
func (b *Base) serveReaders(ctx context.Context) error {
	addr := b.cfg.Sync.Listen
	if addr == "" {
		return nil
	}
	ln, err := b.cfg.Machines.Listen(ctx, b.cfg.Machine.network(), addr)
	if err != nil {
		return fmt.Errorf("listen for readers on %s: %w", addr, err)
	}
	listening := ln.Addr()
	b.readersAddr.Store(&listening)
	mux := http.NewServeMux()
	mux.Handle("/", b.server.Protect(settings.ScopeRead, http.HandlerFunc(b.handleSync)))
	mux.Handle("POST "+ReportPath, b.server.Protect(settings.ScopeMonitor, http.HandlerFunc(b.handleReport)))
	readers := fastsync.ReadOnlyServer{
		Handler: mux, MaxConns: b.files.Readers,
		TLS: b.server.TLSConfig(), Logger: b.cfg.Logger,
	}
	b.Go(func(ctx context.Context) {
		if err := readers.Serve(ctx, ln); err != nil {
			b.Fail(err)
		}
	})
	return nil
}

// handleSync serves blocks and states on sync.listen. A replica on a dead fork refuses, so that other replicas do not
// copy its blocks.
func (b *Base) handleSync(w http.ResponseWriter, r *http.Request) {
	if err := b.role.Node.CheckFork(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	b.Sync.ServeHTTP(w, r)
}

// DrainTimeout is how long a stopping node waits for in-flight client requests to finish.
const DrainTimeout = 3 * time.Second

// Drain gracefully shuts down the API and the admin socket. Requests that are still running when ctx is done are
// aborted.
func (b *Base) Drain(ctx context.Context) (err error) {
	for _, late := range []error{b.server.Shutdown(ctx), b.admin.Shutdown(ctx)} {
		if !errors.Is(late, ctx.Err()) {
			err = errors.Join(err, late)
		}
	}
	return err
}

// Stop cancels all background tasks, closes the given components in order, and waits for the tasks and any running
// application queries to finish. It leaves the store open.
func (b *Base) Stop(components ...io.Closer) (err error) {
	b.cancel()
	for _, p := range components {
		err = errors.Join(err, p.Close())
	}
	b.tasks.Wait()
	b.Backend.StopQueries()
	for _, s := range b.services {
		err = errors.Join(err, s.Close())
	}
	return err
}
