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

// Node holds the components that every node has, whether it is a processor or a replica. Its fields do not change once
// it is running.
type Node struct {
	// These fields are set by Open.
	Backend  *Backend
	Store    *blockstore.Store
	Executor *statemachine.Executor
	Repairer *repair.Repairer
	Events   pubsub.Topic[api.Event] // events for API subscribers
	Leaders  *cluster.LeaderLog
	Metrics  *prometheus.Registry
	Monitor  *health.Monitor
	Replicas cluster.ReplicaTracker // the replicas that report to this node
	// Fingerprints caches the result of Executor.Fingerprints.
	Fingerprints map[string]string

	// These fields are set by Connect.
	Final     *execution.FinalChain
	Lookup    *lookup.Finder
	Scrubber  *repair.Scrubber
	Installer *catchup.Installer
	Backfill  *catchup.Backfill
	Sync      *fastsync.Server
	role      Role

	// These fields are set by Serve.
	health   health.Source
	server   *server.Server
	admin    *server.Admin
	services []Service

	upgradeTo      atomic.Pointer[string] // see Backend.UpgradeTo
	pendingRestart atomic.Pointer[[]string]
	restartErr     atomic.Pointer[error] // see Backend.SetRestartError
	checking       sync.Mutex            // held while Backend.CheckChain reads the store
	historySample  atomic.Pointer[historySample]
	lag            lagTracker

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

// Role contains the components through which a processor or a replica follows the chain.
type Role struct {
	Follower catchup.Follower
	// Fork is nil on a processor.
	Fork reads.ForkDetector
	// Election, Members and Backups are nil on a replica.
	Election catchup.Election
	Members  catchup.Members
	Backups  execution.Backups
	// Remote reaches the other members on a processor, or the upstream processors on a replica.
	Remote interface {
		lookup.Remote
		catchup.Archive
		reads.Leader
		// LeaderHeight returns the leader's height, or false if this node is not in contact with a leader.
		LeaderHeight() (block.Height, bool)
	}
	// Blocks fetches individual blocks, and Snapshots fetches snapshots. Create both with NewSyncClient.
	Blocks, Snapshots *fastsync.Client
}

// Open opens the data directory. If the directory has an earlier format and passes check, Open converts it first. cfg
// must be valid, and the returned Node keeps a reference to it.
func Open(cfg *Config, files FDLimits, check DirCheck) (_ *Node, err error) {
	n := &Node{
		Leaders: cluster.NewLeaderLog(time.Now()), Metrics: prometheus.NewRegistry(),
		cfg: cfg, files: files,
		started: make(chan struct{}), fatal: make(chan error, 1),
	}
	n.Backend = &Backend{node: n}
	n.Backend.SetUpgradeTo(cfg.UpgradeTo)
	n.Monitor = health.NewMonitor(cfg.Logger, n.Metrics)
	// Report every unexpected exit, even if no application work was running at the time (internals/execution.md A3).
	if d := cfg.LastCrash; !d.Time.IsZero() {
		n.Monitor.Note("", d.Problem(), time.Until(d.Time.Add(execution.ProblemTTL)))
	}
	if n.Executor, err = cfg.NewExecutor(); err != nil {
		return nil, err
	}
	n.Fingerprints = n.Executor.Fingerprints()
	if n.Store, err = n.openStore(check); err != nil {
		return nil, n.WrapDirError(err)
	}
	n.sizeStateCache()
	n.warnIfNoBlockZero()
	if cfg.Retention.UnsafeNoMinimum {
		cfg.Logger.Warn().Stringer("period", cfg.Retention.Period.Std()).
			Msg("using an unsafe retention period that is meant only for tests")
	}
	n.Repairer = repair.New(repair.Config{
		Store: n.Store, Signers: cfg.Genesis.Signers(), Genesis: n, Logger: cfg.Logger,
	})
	n.ctx, n.cancel = context.WithCancel(context.Background())
	return n, nil
}

// sizeStateCache determines and logs the size of the state cache. It stores the size in the config, so that the cache
// of a snapshot that is installed later has the same size.
func (n *Node) sizeStateCache() {
	bytes, source := n.cfg.Limits.StateCache()
	n.cfg.Limits.StateCacheBytes = bytes
	n.cfg.Logger.Info().Int("mib", bytes>>20).Str("source", source).Msg("state cache size")
}

// warnIfNoBlockZero logs a warning if the genesis file has no valid "block0" section. It suggests a value only if
// the directory contains committed blocks. An empty directory derives block 0 from the current Genesis function, which
// may no longer produce the chain's real block 0.
func (n *Node) warnIfNoBlockZero() {
	source := n.Executor.GenesisSource()
	if n.cfg.Genesis.BlockZero.Source == source {
		return
	}
	advice := "add the section that `config check` prints on a node that has blocks"
	if zero, _ := n.Store.GenesisFrom(source); zero != nil && n.Store.Committed().Height > 0 {
		advice = fmt.Sprintf(`set "block0": %v`,
			chain.BlockZeroRecord{Source: source, StateRoot: zero.Header.StateRoot})
	}
	n.cfg.Logger.Warn().Msg("the genesis file has no valid block0 section, so an empty node cannot join after the " +
		"application's Genesis function has changed; in every copy of the file, " + advice)
}

// WrapDirError wraps err with the path of the data directory. If the directory is a stale copy, it also suggests the
// command that replaces it.
func (n *Node) WrapDirError(err error) error {
	if errors.Is(err, driver.ErrStaleDir) {
		err = fmt.Errorf("%w; %s", err, blockstore.ReinitHint)
	}
	return fmt.Errorf("data directory %s: %w", n.cfg.DataDir, err)
}

// Logger returns a logger that tags each line with the given component name.
func (n *Node) Logger(component string) zerolog.Logger {
	return n.cfg.Logger.With().Str("component", component).Logger()
}

// MakeGenesis recomputes block 0, so that a corrupt copy can be repaired.
func (n *Node) MakeGenesis() (*block.Block, error) { return n.Executor.BlockZero(nil) }

// ExecutionConfig returns the execution settings for a node that neither votes nor signs. A processor adds its own
// settings to the result.
func (n *Node) ExecutionConfig(o execution.Observer) execution.Config {
	return execution.Config{
		ID: n.cfg.ID, Sections: n.cfg.Sections, Trusted: fastsync.TrustedBlockFromPin(n.cfg.Sync.Pin).Check,
		MayObserve: true, Store: n.Store, Executor: n.Executor, Repairer: n.Repairer, Owner: n, Observer: o,
		Supervisor: n.cfg.Supervisor, Monitor: n.Monitor, Metrics: n.Metrics, Stopping: n.ctx.Done(),
		Logger: n.cfg.Logger, Status: n.cfg.Status, Interrupt: n.cfg.Interrupt, MachineClock: n.cfg.Machine.Clock,
	}
}

// NewSyncClient returns a client that fetches and verifies blocks and snapshots from peers. genesis is the hash of
// block 0.
func (n *Node) NewSyncClient(genesis block.Hash, peers fastsync.PeerList) *fastsync.Client {
	return fastsync.NewClient(fastsync.ClientConfig{
		ChainID: n.cfg.Genesis.ChainID, Genesis: genesis, Signers: n,
		Trusted: fastsync.TrustedBlockFromPin(n.cfg.Sync.Pin),
		Cluster: n, Peers: peers, Net: n.cfg.Machine.Net, Token: n.cfg.Token, RootCAs: n.cfg.RootCAs,
		Logger: n.Logger("sync"),
	})
}

// Signers returns the processor keys according to the final chain, or according to the genesis file if Connect has not
// been called yet.
func (n *Node) Signers() block.Signers {
	if n.Final == nil {
		return n.cfg.Genesis.Signers()
	}
	return n.Final.Signers()
}

// Connect creates the components that depend on the final chain or on the node's Role. It does not start anything.
func (n *Node) Connect(final *execution.FinalChain, role Role) {
	cfg, genesis := n.cfg, final.Genesis().Hash()
	n.Final = final
	n.role = role
	n.Repairer.Connect(final, role.Blocks)
	n.Lookup = lookup.NewFinder(lookup.Config{
		Store: n.Store, Chain: final, Repairer: n.Repairer, Remote: role.Remote, Blocks: role.Blocks,
		Logger: n.Logger("lookup"),
	})
	n.Scrubber = repair.NewScrubber(cfg.Scrub, n.Repairer, genesis)
	n.Installer = catchup.NewInstaller(cfg.Sync, n.CatchupDeps())
	n.Backfill = catchup.NewBackfill(n.CatchupDeps())
	n.Backend.Reader = reads.New(reads.Config{
		Store: n.Store, Final: final, Lookup: n.Lookup, Executor: n.Executor, Repairer: n.Repairer,
		Leader: role.Remote, Fork: role.Fork, Supervisor: cfg.Supervisor, Logger: cfg.Logger,
	})
	n.Sync = fastsync.NewServer(fastsync.ServerConfig{
		Store: n.Store, Chain: final, Signers: final, Cluster: n, Repairer: n.Repairer,
		ChainID: cfg.Genesis.ChainID, Genesis: genesis, Rate: int64(cfg.Sync.Rate), CPU: cfg.Machine.CPU,
		Logger: n.Logger("sync"),
	})
	n.sampleHistory()
}

// Serve creates the HTTP API and the admin socket, after [Node.Connect]. public and admin contain the areas that differ
// between a processor and a replica, and Serve adds the rest. problems reports the health problems that are specific to
// the role. Serve does not start anything.
func (n *Node) Serve(public server.Backend, admin server.AdminBackend, problems health.Source) (err error) {
	b := n.Backend
	b.StatusReporter, b.Submitter = public.StatusReporter, public.Submitter
	b.ClusterReporter, b.UpgradeReporter = public.ClusterReporter, public.UpgradeReporter
	public.BlockReader, public.AccountReader = b.Reader, b.Reader
	public.StateReader, public.MapReader = b.Reader, b.Reader
	public.Application, public.EventSource, public.MetricsSource = b, b, b
	admin.AdminNode, admin.Exporter, admin.Importer = b, b.Reader, b
	n.health = problems
	n.registerMetrics()
	if n.server, err = server.New(n.cfg.apiConfig(), public, n.Executor, n.Logger("api")); err != nil {
		return fmt.Errorf("api: %w", err)
	}
	n.admin = server.NewAdmin(n.cfg.DataDir, admin, n.Logger("admin"))
	n.admin.ServeAPI(n.server)
	return nil
}

// CatchupDeps returns the dependencies of package catchup.
func (n *Node) CatchupDeps() catchup.Deps {
	h := &n.role
	var archive catchup.Archive = h.Remote
	if wrap := n.cfg.Machine.WrapArchive; wrap != nil {
		archive = wrap(archive)
	}
	return catchup.Deps{
		Store: n.Store, Chain: n.Final, Executor: n.Executor, Repairer: n.Repairer, Owner: n, Monitor: n.Monitor,
		Follower: h.Follower, Election: h.Election, Members: h.Members, Snapshots: h.Snapshots, Archive: archive,
		SnapshotLag: n.cfg.State.ShortInterval(), Backups: h.Backups, CPU: n.cfg.Machine.CPU, Logger: n.cfg.Logger,
	}
}

// SetElection registers a processor's election, so that Fail stops it too. If Fail has already been called,
// SetElection returns that error. This can happen because the store may fail before all components have been created.
func (n *Node) SetElection(e *driver.Node) error {
	n.election.Store(e)
	select {
	case err := <-n.fatal:
		return err
	default:
		return nil
	}
}

// ClusterID returns the id of this node's cluster, or the zero value if the node is not a member of a cluster.
func (n *Node) ClusterID() core.ClusterID {
	if e := n.election.Load(); e != nil {
		return e.Status().ClusterID
	}
	return core.ClusterID{}
}

// ClusterName returns the hex-encoded cluster id, or "" if the node is not a member of a cluster.
func (n *Node) ClusterName() string {
	if id := n.ClusterID(); id != (core.ClusterID{}) {
		return hex.EncodeToString(id[:])
	}
	return ""
}

// CheckAppVersion returns an error that explains why this binary cannot execute the next block, or nil if it can.
func (n *Node) CheckAppVersion() error {
	return execution.CheckNextVersion(n.Executor, n.Final.State())
}

// Fail stops the election immediately and makes Run return err. If it is called more than once, the first error wins.
func (n *Node) Fail(err error) {
	if errors.Is(err, driver.ErrStaleDir) {
		err = n.WrapDirError(err)
	}
	select {
	case n.fatal <- err:
	default:
	}
	if e := n.election.Load(); e != nil {
		e.Fail(err)
	}
}

// Context returns the context shared by all background tasks. Stop cancels it.
func (n *Node) Context() context.Context { return n.ctx }

// Go runs each task on a goroutine of its own. Stop waits for them.
func (n *Node) Go(tasks ...func(context.Context)) {
	for _, task := range tasks {
		n.tasks.Go(func() { task(n.ctx) })
	}
}

// StartTasks starts repair, catch-up, the health monitor and the services. Call it before Run. Unlike the other tasks,
// the services stop as soon as ctx is canceled, so that a bridge submitter does not start a payment while the node is
// shutting down. An index keeps running, because the queries that arrive during [Node.Drain] wait for it.
func (n *Node) StartTasks(ctx context.Context) {
	n.Go(n.Repairer.Run, n.Scrubber.Run, n.Installer.Run, n.Backfill.Run, n.watchHistory, n.runMonitor)
	for _, s := range n.services {
		if _, isIndex := s.(server.Index); isIndex {
			n.Go(s.Run)
			continue
		}
		n.Go(func(task context.Context) {
			task, cancel := context.WithCancel(task)
			defer cancel()
			defer context.AfterFunc(ctx, cancel)()
			s.Run(task)
		})
	}
}

// Run starts the servers and blocks until ctx is canceled, in which case it returns nil. If the node has to stop, it
// returns execution.ErrStateCorrupt or the error of the component that failed. Either way, all components keep running
// until CloseServers and Stop are called.
func (n *Node) Run(ctx context.Context) error {
	if err := n.startServers(ctx); err != nil {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // a shutdown that interrupts startup is not a failure
		}
		return err
	}
	close(n.started)
	n.cfg.Logger.Info().Str("api", n.Backend.APIAddr()).Uint64("height", uint64(n.Final.Height())).
		Str("version", n.cfg.Version).Msg("node started")
	return n.Wait(ctx)
}

// startServers starts the sync.listen listener, the admin socket and the API. Canceling ctx interrupts host name
// lookups and the check for a stale admin socket.
func (n *Node) startServers(ctx context.Context) error {
	if err := n.serveReaders(ctx); err != nil {
		return err
	}
	if n.cfg.Machine.Net == nil {
		if err := n.admin.Start(ctx); err != nil {
			return err
		}
	}
	return n.server.Start(ctx)
}

// Wait blocks until ctx is canceled or a component fails, as Run does after starting the servers. A node that keeps
// running after an error can call it to resume waiting.
func (n *Node) Wait(ctx context.Context) error {
	var err error
	select {
	case <-ctx.Done():
	case cause := <-n.Repairer.StateLost():
		err = errors.Join(execution.ErrStateCorrupt, cause)
	case err = <-n.fatal:
	case err = <-n.server.Failed():
	case err = <-n.admin.Failed():
	}
	return err
}

// serveReaders starts the sync.listen listener, which serves snapshots and final blocks to non-members, such as
// replicas, until the node stops.
func (n *Node) serveReaders(ctx context.Context) error {
	addr := n.cfg.Sync.Listen
	if addr == "" {
		return nil
	}
	ln, err := n.cfg.Machines.Listen(ctx, n.cfg.Machine.network(), addr)
	if err != nil {
		return fmt.Errorf("listen for readers on %s: %w", addr, err)
	}
	listening := ln.Addr()
	n.readersAddr.Store(&listening)
	n.Replicas.ExpectReports(cluster.ReportInterval + cluster.ReportTimeout)
	mux := http.NewServeMux()
	mux.Handle("/", n.server.Protect(settings.ScopeRead, http.HandlerFunc(n.handleSync)))
	mux.Handle("POST "+cluster.ReportPath, n.server.Protect(settings.ScopeMonitor, http.HandlerFunc(n.handleReport)))
	readers := fastsync.ReadOnlyServer{
		Handler: mux, MaxConns: n.files.Readers,
		TLS: n.server.TLSConfig(), Logger: n.cfg.Logger,
	}
	n.Go(func(ctx context.Context) {
		if err := readers.Serve(ctx, ln); err != nil {
			n.Fail(err)
		}
	})
	return nil
}

// handleSync serves blocks and states on sync.listen. A replica on a dead fork refuses, so that other replicas do not
// copy its blocks.
func (n *Node) handleSync(w http.ResponseWriter, r *http.Request) {
	if err := n.Backend.CheckFork(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	n.Sync.ServeHTTP(w, r)
}

// CloseTimeout is how long a stopping node lets its last responses reach their clients; see [Node.CloseServers].
const CloseTimeout = time.Second

// StopTimeout is the longest time for which clients can delay the shutdown of a node.
const StopTimeout = server.DrainTimeout + CloseTimeout

// Drain makes the node report that it is not ready, and lets it finish the requests that it has accepted. It then calls
// the functions in rest, which wait for any other accepted work. All of this ends after [server.DrainTimeout], or as
// soon as a component fails, in which case Drain returns that component's error.
func (n *Node) Drain(ctx context.Context, rest ...func(context.Context)) error {
	ctx, cancel := context.WithTimeout(ctx, server.DrainTimeout)
	failure := make(chan error, 1)
	go func() {
		defer cancel()
		failure <- n.Wait(ctx)
	}()
	n.server.Drain(ctx)
	for _, drain := range rest {
		drain(ctx)
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		n.cfg.Logger.Warn().Stringer("timeout", server.DrainTimeout).
			Msg("shutting down with unfinished requests or transactions")
	}
	cancel()
	return <-failure
}

// Draining reports whether [Node.Drain] has been called.
func (n *Node) Draining() bool { return n.server.Draining() }

// CloseServers shuts down the API and the admin socket. Requests that are still running when ctx is done are aborted.
func (n *Node) CloseServers(ctx context.Context) (err error) {
	for _, late := range []error{n.server.Shutdown(ctx), n.admin.Shutdown(ctx)} {
		if !errors.Is(late, ctx.Err()) {
			err = errors.Join(err, late)
		}
	}
	return err
}

// Stop cancels all background tasks, closes the given components in order, and waits for the tasks and any running
// application queries to finish. It leaves the store open.
func (n *Node) Stop(components ...io.Closer) (err error) {
	n.cancel()
	for _, p := range components {
		err = errors.Join(err, p.Close())
	}
	n.tasks.Wait()
	n.checking.Lock() // wait for a running check, because the caller is about to close the store
	defer n.checking.Unlock()
	n.Backend.StopQueries()
	for _, s := range n.services {
		err = errors.Join(err, s.Close())
	}
	return err
}
