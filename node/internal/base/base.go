// Package base has the parts that every node has: the store, the executor, the final chain, reads, repair, catch-up and
// the servers. A [Role] extends the chain: on a processor (package node) by election and replication, on a replica
// (package replica) with the blocks that processors have signed.
//
// The owner of a Base calls Open, restores the final chain, and calls Connect. Then it calls StartTasks, Run, Drain
// and Stop, and closes Store. Applications need only [Config] and the methods of [Backend].
package base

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
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/internal/catchup/repair"
	"github.com/baton-ha/baton/node/internal/catchup/statesync"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/node/internal/reads"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// ErrKilled is returned by Run after Kill.
var ErrKilled = errors.New("the node was killed")

// Base is a node without its head. Its fields do not change once it runs.
type Base struct {
	// Open sets these.
	Backend  *Backend
	Store    *blockstore.Store
	Executor *chain.Executor
	Repairer *repair.Repairer
	Events   pubsub.Topic[api.Event] // to the subscribers of the API
	Leaders  *cluster.LeaderHistory
	Metrics  *prometheus.Registry
	Monitor  *health.Monitor
	// Fingerprints are those of the Executor.
	Fingerprints map[string]string

	// Connect sets these.
	Final     *execution.FinalChain
	History   *repair.History
	Scrubber  *repair.Scrubber
	Installer *catchup.Installer
	Backfill  *catchup.Backfill
	Sync      *statesync.Server
	role      Role
	server    *server.Server
	admin     *server.Admin
	services  []Service

	pendingRestart atomic.Pointer[[]string]

	cfg   *Config
	files Files

	ctx         context.Context // of all tasks
	cancel      context.CancelFunc
	tasks       sync.WaitGroup
	up          chan struct{}               // closed when the API listens
	fatal       chan error                  // the first error that stops the node
	election    atomic.Pointer[driver.Node] // see SetElection
	readersAddr atomic.Pointer[net.Addr]    // see serveReaders
}

// Role has the parts in which a processor and a replica differ.
type Role struct {
	// Node embeds Backend, and adds the methods that are missing there.
	Node interface {
		server.Backend
		server.AdminBackend
		// Submit submits a transaction, and returns when it is final.
		Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error)
	}
	Follower catchup.Follower
	Health   health.Source
	// Election, Members and Backups are nil on a replica.
	Election catchup.Election
	Members  catchup.Members
	Backups  execution.Backups
	// Others are the other members, or the processors of a replica.
	Others interface {
		repair.Others
		catchup.Archive
		reads.Leader
	}
	// Blocks fetches single blocks, and States snapshots. NewSyncClient makes both.
	Blocks, States *statesync.Client
}

// Open opens the data directory. cfg must be valid; Open keeps it.
func Open(cfg *Config, files Files) (_ *Base, err error) {
	b := &Base{
		Leaders: cluster.NewLeaderHistory(time.Now()), Metrics: prometheus.NewRegistry(),
		cfg: cfg, files: files,
		up: make(chan struct{}), fatal: make(chan error, 1),
	}
	b.Backend = &Backend{base: b}
	b.Monitor = health.NewMonitor(cfg.Logger, b.Metrics)
	if d := cfg.LastDeath; !d.Time.IsZero() {
		b.Monitor.Note("", d.Problem(), time.Until(d.Time.Add(execution.TroubleLasts)))
	}
	if b.Executor, err = cfg.NewExecutor(); err != nil {
		return nil, err
	}
	b.Fingerprints = b.Executor.Fingerprints()
	b.Store, err = blockstore.Open(blockstore.Options{
		Dir: cfg.DataDir, FS: cfg.Machine.Disk, CacheBytes: int64(cfg.Limits.StoreCacheBytes), OpenFiles: files.Store,
		Fatal: b.Fail, Status: cfg.Status, Logger: cfg.Logger,
	})
	if err != nil {
		return nil, b.DirError(err)
	}
	b.warnOfMissingRecord()
	b.Repairer = repair.New(repair.Config{
		Store: b.Store, Signers: cfg.Genesis.Signers(), Genesis: b, Logger: cfg.Logger,
	})
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b, nil
}

// warnOfMissingRecord logs the "block0" section that the genesis file lacks. Only a directory with blocks is sure to
// have the chain's block 0, because an empty one takes it from the current Genesis function.
func (b *Base) warnOfMissingRecord() {
	source := b.Executor.GenesisSource()
	if b.cfg.Genesis.BlockZero.Source == source {
		return
	}
	advice := "add the one that `config check` prints on a node that has blocks"
	if zero, _ := b.Store.GenesisFrom(source); zero != nil && b.Store.Committed().Height > 0 {
		advice = fmt.Sprintf(`set "block0": %v`,
			chain.BlockZeroRecord{Source: source, StateRoot: zero.Header.StateRoot})
	}
	b.cfg.Logger.Warn().Msg("the genesis file has no valid block0 section, so an empty node cannot join after the " +
		"application's Genesis function has changed: in every copy, " + advice)
}

// DirError adds the name of the data directory to err, and for a stale copy the command that replaces it.
func (b *Base) DirError(err error) error {
	if errors.Is(err, driver.ErrStaleDir) {
		err = fmt.Errorf("%w; `baton reinit` moves it aside", err)
	}
	return fmt.Errorf("data directory %s: %w", b.cfg.DataDir, err)
}

// Logger returns the logger of a part.
func (b *Base) Logger(part string) zerolog.Logger {
	return b.cfg.Logger.With().Str("part", part).Logger()
}

// MakeGenesis returns block 0 for the repair of a corrupt copy.
func (b *Base) MakeGenesis() (*block.Block, error) { return b.Executor.BlockZero(nil) }

// ExecutionConfig returns the settings of a node that neither votes nor signs.
func (b *Base) ExecutionConfig(o execution.Observer) execution.Config {
	return execution.Config{
		ID: b.cfg.ID, Sections: b.cfg.Sections, Trusted: statesync.Pinned(b.cfg.Sync.Pin), MayObserve: true,
		Store: b.Store, Executor: b.Executor, Repairer: b.Repairer, Owner: b, Observer: o,
		Supervisor: b.cfg.Supervisor, Monitor: b.Monitor, Metrics: b.Metrics, Stopping: b.ctx.Done(),
		Logger: b.cfg.Logger,
	}
}

// NewSyncClient returns a client for the verified blocks and states of peers. genesis is the hash of block 0.
func (b *Base) NewSyncClient(genesis block.Hash, peers statesync.PeerList) *statesync.Client {
	return statesync.NewClient(statesync.ClientConfig{
		ChainID: b.cfg.Genesis.ChainID, Genesis: genesis, Signers: b, Trusted: statesync.Pinned(b.cfg.Sync.Pin),
		Cluster: b, Peers: peers, Net: b.cfg.Machine.Net, Token: b.cfg.Token, Logger: b.Logger("sync"),
	})
}

// Signers returns the processor keys of the final chain, and before Connect those of the genesis file.
func (b *Base) Signers() block.Signers {
	if b.Final == nil {
		return b.cfg.Genesis.Signers()
	}
	return b.Final.Signers()
}

// Connect makes the parts that need the final chain or the head. Nothing runs yet.
func (b *Base) Connect(final *execution.FinalChain, head Role) (err error) {
	cfg, genesis := b.cfg, final.Genesis().Hash()
	b.Final = final
	b.role = head
	b.Repairer.Connect(final, head.Blocks)
	b.History = repair.NewHistory(head.Others, b.Repairer)
	b.Scrubber = repair.NewScrubber(cfg.Scrub, b.Repairer, genesis)
	b.Installer = catchup.NewInstaller(cfg.Sync, b.CatchupDeps())
	b.Backfill = catchup.NewBackfill(b.CatchupDeps())
	b.Backend.Reader = reads.New(reads.Config{
		Store: b.Store, Final: final, History: b.History, Executor: b.Executor, Repairer: b.Repairer,
		Leader: head.Others, Node: head.Node, Supervisor: cfg.Supervisor, Logger: cfg.Logger,
	})
	b.Sync = statesync.NewServer(statesync.ServerConfig{
		Store: b.Store, Chain: final, Signers: final, Cluster: b, Repairer: b.Repairer,
		ChainID: cfg.Genesis.ChainID, Genesis: genesis, Rate: int64(cfg.Sync.Rate), Logger: b.Logger("sync"),
	})
	b.registerMetrics()
	if b.server, err = server.New(cfg.apiConfig(), head.Node, b.Executor, b.Logger("api")); err != nil {
		return fmt.Errorf("api: %w", err)
	}
	b.admin = server.NewAdmin(cfg.DataDir, head.Node, b.Logger("admin"))
	b.admin.ServeAPI(b.server)
	return nil
}

// CatchupDeps returns the parts that package catchup uses.
func (b *Base) CatchupDeps() catchup.Deps {
	h := &b.role
	return catchup.Deps{
		Store: b.Store, Chain: b.Final, Executor: b.Executor, Repairer: b.Repairer, Owner: b, Monitor: b.Monitor,
		Follower: h.Follower, Election: h.Election, Members: h.Members, States: h.States, Archive: h.Others,
		CheckpointEvery: block.Height(b.cfg.State.CheckpointBlocks), Retention: b.cfg.Retention,
		Backups: h.Backups, Logger: b.cfg.Logger,
	}
}

// SetElection sets the election of a processor. From now on, Fail also stops the election. SetElection returns an
// earlier failure: the store may fail before all parts are made.
func (b *Base) SetElection(e *driver.Node) error {
	b.election.Store(e)
	select {
	case err := <-b.fatal:
		return err
	default:
		return nil
	}
}

// ClusterID returns the id of the cluster that this node is a member of, zeros for none.
func (b *Base) ClusterID() core.ClusterID {
	if e := b.election.Load(); e != nil {
		return e.Status().ClusterID
	}
	return core.ClusterID{}
}

// ClusterName returns that id in hex, "" for none.
func (b *Base) ClusterName() string {
	if id := b.ClusterID(); id != (core.ClusterID{}) {
		return hex.EncodeToString(id[:])
	}
	return ""
}

// MissingCode returns why this program cannot execute the next block, nil if it can.
func (b *Base) MissingCode() error { return execution.MissingCode(b.Executor, b.Final.State()) }

// Fail ends Run with err, and stops the election at once. The first error counts.
func (b *Base) Fail(err error) {
	if errors.Is(err, driver.ErrStaleDir) {
		err = b.DirError(err)
	}
	select {
	case b.fatal <- err:
	default:
	}
	if e := b.election.Load(); e != nil {
		e.Fail(err)
	}
}

// Context returns the context of all tasks. Stop ends it.
func (b *Base) Context() context.Context { return b.ctx }

// Go runs each task on a goroutine of its own. Stop waits for them.
func (b *Base) Go(tasks ...func(context.Context)) {
	for _, task := range tasks {
		b.tasks.Go(func() { task(b.ctx) })
	}
}

// StartTasks starts repair, catch-up, the monitor and the services. Call it before Run. The services end with ctx
// already, so that a submitter starts no payment while the node stops.
func (b *Base) StartTasks(ctx context.Context) {
	b.Go(b.Repairer.Run, b.Scrubber.Run, b.Installer.Run, b.Backfill.Run, b.monitor)
	for _, s := range b.services {
		b.Go(func(task context.Context) {
			task, cancel := context.WithCancel(task)
			defer cancel()
			defer context.AfterFunc(ctx, cancel)()
			s.Run(task)
		})
	}
}

// Run starts the servers, and returns nil when ctx ends. It returns an error if the node has to stop:
// execution.ErrStateDamaged, or the error of a part. Everything runs on until Drain and Stop.
func (b *Base) Run(ctx context.Context) error {
	if err := b.serveReaders(ctx); err != nil {
		return err
	}
	if b.cfg.Machine.Net == nil {
		if err := b.admin.Start(ctx); err != nil {
			return fmt.Errorf("admin socket: %w", err)
		}
	}
	if err := b.server.Start(ctx); err != nil {
		return fmt.Errorf("api: %w", err)
	}
	close(b.up)
	b.cfg.Logger.Info().Str("api", b.Backend.APIAddr()).Uint64("height", uint64(b.Final.Height())).
		Str("version", b.cfg.Version).Msg("node started")
	return b.Wait(ctx)
}

// Wait is the rest of Run after the start. A node that outlasts an error calls it again.
func (b *Base) Wait(ctx context.Context) error {
	var err error
	select {
	case <-ctx.Done():
	case cause := <-b.Repairer.StateLost():
		err = errors.Join(execution.ErrStateDamaged, cause)
	case err = <-b.fatal:
	case err = <-b.server.Failed():
	case err = <-b.admin.Failed():
	}
	return err
}

// serveReaders serves states and final blocks to clients that are no members, on a listener of its own, until the node
// stops.
func (b *Base) serveReaders(ctx context.Context) error {
	addr := b.cfg.Sync.Listen
	if addr == "" {
		return nil
	}
	ln, err := b.cfg.Machines.Listen(ctx, b.cfg.Machine.Network(), addr)
	if err != nil {
		return fmt.Errorf("listen for readers on %s: %w", addr, err)
	}
	listening := ln.Addr()
	b.readersAddr.Store(&listening)
	mux := http.NewServeMux()
	mux.Handle("/", b.server.Protect(settings.ScopeRead, b.Sync))
	mux.Handle("POST "+ReportPath, b.server.Protect(settings.ScopeMonitor, http.HandlerFunc(b.receiveReport)))
	readers := statesync.Readers{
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

// DrainTimeout is how long the requests of clients may take when the node stops.
const DrainTimeout = 3 * time.Second

// Drain closes the API and the admin socket. Requests that are left when ctx ends are cut off.
func (b *Base) Drain(ctx context.Context) (err error) {
	for _, late := range []error{b.server.Shutdown(ctx), b.admin.Shutdown(ctx)} {
		if !errors.Is(late, ctx.Err()) {
			err = errors.Join(err, late)
		}
	}
	return err
}

// Stop ends the context of all tasks, closes the given parts in their order, and waits for the tasks and for the
// queries of the application. The store stays open.
func (b *Base) Stop(parts ...io.Closer) (err error) {
	b.cancel()
	for _, p := range parts {
		err = errors.Join(err, p.Close())
	}
	b.tasks.Wait()
	b.Backend.EndQueries()
	for _, s := range b.services {
		err = errors.Join(err, s.Close())
	}
	return err
}
