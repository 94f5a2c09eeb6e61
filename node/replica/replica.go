package replica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/catchup"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/cluster"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/node/peerapi"
	"github.com/baton-ha/baton/node/reads"
	"github.com/baton-ha/baton/node/repair"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/node/statesync"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

var (
	// ErrNotReplica is returned by New for the data folder of a processor.
	ErrNotReplica = errors.New("a processor has run in this folder: choose another one for the replica")
	// ErrKilled is returned by Run after Kill.
	ErrKilled = errors.New("the replica was killed")
)

// reader answers reads for the Replica, which embeds it.
type reader = reads.Reader

// Replica follows a chain and serves its API. Make one with New, and call Run once.
type Replica struct {
	*reader
	cfg      Config
	log      zerolog.Logger
	ex       *chain.Executor
	store    *blockstore.Store
	chain    *execution.Follower
	follower *follower
	upstream *upstream
	source   *statesync.Client // of blocks and states
	index    readIndex

	repairer  *repair.Repairer
	scrubber  *repair.Scrubber
	history   *repair.History
	installer *catchup.Installer
	backfill  *catchup.Backfill
	oldEvents *catchup.OldEvents
	leaders   *cluster.LeaderHistory

	events   pubsub.Topic[api.Event]
	watchers pubsub.Topic[*api.Cluster]
	metrics  *prometheus.Registry
	server   *api.Server
	admin    *api.Admin
	sync     *statesync.Server // for other replicas

	up    chan struct{} // closed when the API listens
	fatal chan error    // the first error that stops the replica
}

// New opens the data folder, executes the blocks since the newest checkpoint, and makes all parts. Nothing runs before
// Run. It returns blockstore.ErrInUse, ErrNotReplica, execution.ErrWrongChain, or an error about damaged data.
func New(cfg Config) (_ *Replica, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if len(cfg.Apps) == 0 {
		cfg.Apps = []chain.App{chain.Ledger{}}
	}
	if cfg.Sync.Mode == catchup.ModeArchive {
		cfg.Retention.Checkpoints = 0
	}
	r := &Replica{
		cfg: cfg, log: cfg.Logger, leaders: cluster.NewLeaderHistory(time.Now()), metrics: prometheus.NewRegistry(),
		up:    make(chan struct{}),
		fatal: make(chan error, 1),
	}
	if r.ex, err = chain.New(cfg.Genesis, cfg.Apps...); err != nil {
		return nil, fmt.Errorf("genesis: %w", err)
	}
	if r.store, err = openStore(&cfg, r.fail); err != nil {
		return nil, fmt.Errorf("data folder %s: %w", cfg.DataDir, err)
	}
	if err := r.makeParts(); err != nil {
		return nil, errors.Join(err, r.store.Close())
	}
	return r, nil
}

// databaseFiles is how many files the database may keep open.
const databaseFiles = 1000

// boundFiles shares the file descriptors of the process between the database and the clients, who otherwise could use
// all.
func boundFiles(cfg *Config) (store int, err error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("limit of open files: %w", err)
	}
	all := int(min(limit.Cur, math.MaxInt32))
	cfg.API.MaxConns = min(cfg.API.MaxConns, max(all/2, 1))
	return min(databaseFiles, all/4), nil
}

// openStore opens the data folder and marks it, so that no processor starts in it: what is stored there was never
// acknowledged to a leader.
func openStore(cfg *Config, fail func(error)) (*blockstore.Store, error) {
	files, err := boundFiles(cfg)
	if err != nil {
		return nil, err
	}
	store, err := blockstore.Open(blockstore.Options{
		Dir: cfg.DataDir, FS: cfg.Disk, Logger: cfg.Logger, CacheBytes: cfg.Limits.CacheBytes, Fatal: fail,
		OpenFiles: files,
		Status:    cfg.Status,
	})
	if err != nil {
		return nil, err
	}
	if err := prepareStore(store, cfg); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}

func prepareStore(store *blockstore.Store, cfg *Config) error {
	if store.Election() != nil {
		return ErrNotReplica
	}
	if store.Import() != blockstore.Importing {
		if err := store.SetImport(blockstore.Importing); err != nil {
			return err
		}
	}
	if damaged, err := store.StateDamaged(); err != nil {
		return err
	} else if damaged {
		if err := execution.RollBackState(store, cfg.Logger, nil); err != nil {
			return err
		}
	}
	return catchup.CheckStored(store, cfg.Sync.Pin)
}

func (r *Replica) makeParts() (err error) {
	cfg := &r.cfg
	if err := r.makeChain(); err != nil {
		return fmt.Errorf("data folder %s: %w; a replica can begin again with an empty folder", cfg.DataDir, err)
	}
	identity := client.Chain{ID: cfg.Genesis.ChainID, Genesis: r.chain.Final().Genesis().Hash()}
	var requests *http.Client
	if cfg.Net != nil {
		requests, cfg.API.ListenFunc = client.NewHTTP(cfg.Net.DialContext), cfg.Net.Listen
	}
	if r.upstream, err = newUpstream(cfg.Upstream, identity, requests, r.log); err != nil {
		return err
	}
	r.makeRepairParts(r.newSource(identity))
	r.upstream.publish, r.upstream.final, r.upstream.viewed = r.events.Publish, r.follower.want, r.viewed
	r.index.ask = r.askIndex
	r.reader = reads.New(reads.Config{
		Store: r.store, Final: r.chain.Final(), History: r.history, Executor: r.ex,
		Signer: cfg.Genesis.Processor.PublicKey, ReadIndex: r.index.get,
		ClientError: r.repairer.ClientError, HoldStates: r.chain.HoldStates, Orders: r.orders, Logger: r.log,
	})
	r.metrics.MustRegister(collector(r.collect))
	if r.server, err = api.New(cfg.API, r, r.log.With().Str("part", "api").Logger()); err != nil {
		return fmt.Errorf("api: %w", err)
	}
	r.admin = api.NewAdmin(cfg.DataDir, r, r.log.With().Str("part", "admin").Logger())
	r.sync = statesync.NewServer(statesync.ServerConfig{
		Store: r.store, Final: r.chain.Final().Final, ChainID: identity.ID, Genesis: identity.Genesis,
		Hold: r.chain.HoldStates,
		Rate: int64(cfg.Sync.Rate), Damaged: func(err error) {
			r.repairer.Report(err)
		}, Logger: r.log.With().Str("part", "sync").Logger(),
	})
	return nil
}

// makeChain restores the chain from the data folder.
func (r *Replica) makeChain() (err error) {
	cfg := &r.cfg
	r.repairer = repair.New(repair.Config{
		Store: r.store, Signer: cfg.Genesis.Processor.PublicKey[:], Logger: r.log,
		Genesis: func() (*block.Block, error) {
			b, _, err := r.ex.Genesis(nil)
			return b, err
		},
		Final:        func(h block.Height) (block.Final, error) { return r.chain.Final().Final(h) },
		SignedHeight: func() block.Height { return r.chain.Final().Stored() },
		Fetch: func(ctx context.Context, h block.Height) (block.Final, error) {
			return r.source.UrgentBlock(ctx, h)
		},
		StateLost: func(cause error) { r.fail(errors.Join(execution.ErrStateDamaged, cause)) },
	})
	r.chain, err = execution.NewFollower(execution.Config{
		ID: cfg.ID, Store: r.store, Executor: r.ex, Limits: cfg.Limits, Retention: cfg.Retention, Logger: r.log,
		CheckFinal: cfg.Sync.Pin.Check,
		Fail:       r.fail, Observer: (*observer)(r), Repairer: r.repairer, MayObserve: true, Genesis: r.askGenesis,
	})
	return err
}

// askGenesisFor is how long a new replica waits for a processor that has block 0.
const askGenesisFor = 30 * time.Second

// askGenesis asks the processors for block 0, which a program without the code of the chain's first version cannot
// make. It is trusted only with a signed block or state above it.
func (r *Replica) askGenesis() (*block.Block, error) {
	o := client.Options{}
	if r.cfg.Net != nil {
		o.HTTP = client.NewHTTP(r.cfg.Net.DialContext)
	}
	c, err := client.New(r.cfg.Upstream, o)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), askGenesisFor)
	defer cancel()
	b, err := c.Block(ctx, 0)
	if err != nil {
		return nil, fmt.Errorf("ask the processors for it: %w", err)
	}
	return block.New(block.Header{
		ChainID: b.ChainID, TimeMs: b.Time, ChainVersion: b.ChainVersion,
		StateRoot: b.StateRoot,
	}, nil), nil
}

// newSource returns the client for verified blocks and states.
func (r *Replica) newSource(chain client.Chain) *statesync.Client {
	var dial func(ctx context.Context, network, address string) (net.Conn, error)
	if r.cfg.Net != nil {
		dial = r.cfg.Net.DialContext
	}
	return statesync.NewClient(statesync.ClientConfig{
		Dial: dial, ChainID: chain.ID, Genesis: chain.Genesis, Key: r.cfg.Genesis.Processor.PublicKey[:],
		Trusted: r.cfg.Sync.Pin,
		Peers:   func() []statesync.Peer { return statesync.Sources(r.cfg.Sync.Sources) },
		Logger:  r.log.With().Str("part", "sync").Logger(),
	})
}

// makeRepairParts makes the parts that bring the chain to where the processors are, and repair it.
func (r *Replica) makeRepairParts(source *statesync.Client) {
	cfg, final := &r.cfg, r.chain.Final()
	r.source = source
	r.follower = &follower{
		chain: r.chain, blocks: source.Blocks, base: r.upstream.base, problem: r.outdated, fail: r.fail, log: r.log,
		signal: make(chan struct{}, 1),
		pruned: func(base block.Height, peer string) { r.installer.Pruned(base, peer) },
	}
	r.installer = catchup.NewInstaller(cfg.Sync, catchup.Deps{
		Store: r.store, States: source, CheckpointEvery: cfg.Limits.CheckpointEvery, Height: final.Height,
		HighestPeer: func() block.Height { return r.upstream.view().highest },
		View: func() *replication.View {
			v := r.upstream.view()
			return &replication.View{Role: core.RoleFollower, Leader: v.Leader, Members: 1 + len(v.Members)}
		},
		AwaitElected:  func(ctx context.Context) bool { <-ctx.Done(); return false },
		AwaitFollower: func(context.Context) bool { return true },
		PauseFetch:    r.follower.pause, HasCode: r.ex.HasCode, Observes: r.observes, Install: r.follower.install,
		Fail: r.fail, Logger: r.log,
	})
	r.backfill = catchup.NewBackfill(catchup.BackfillConfig{
		Store: r.store, Fetch: source.Blocks, Lowest: func() block.Height {
			return cfg.Retention.LowestBlock(final.Height())
		},
		Damaged: r.repairer.Report, Fail: r.fail, Logger: r.log,
	})
	r.oldEvents = &catchup.OldEvents{
		Store: r.store, Newest: func() (block.Height, block.Hash, error) { return final.State().NewestEvents() },
		Members: func() []string {
			return cfg.Sync.Sources
		}, Ask: source.EventsBelow, Damaged: r.repairer.Report, Logger: r.log,
	}
	r.scrubber = repair.NewScrubber(cfg.Scrub, r.repairer, final.Genesis().Hash(), r.chain.HoldStates)
	r.history = repair.NewHistory(repair.HistoryConfig{
		Height: final.Height, Receipt: final.Receipt, Events: final.Events, Fetch: source.Block,
		Others: func() []string { return cfg.Upstream },
		AskReceipt: func(ctx context.Context, url string, tx block.Hash) (peerapi.ReceiptAnswer, error) {
			return r.upstream.receipt(ctx, url, tx, r.history.Final)
		},
		AskEvents: func(context.Context, string, block.Height) (*block.Events, error) { return nil, errUnproven },
	}, r.repairer)
}

// errUnproven is returned for events that are not here yet. Those of a single block cannot be verified; OldEvents
// fetches all.
var errUnproven = errors.New("the events are not on this replica yet")

// fail ends Run with err. The first error counts.
func (r *Replica) fail(err error) {
	select {
	case r.fatal <- err:
	default:
	}
}

// Kill stops the replica as a crash does. It is for tests.
func (r *Replica) Kill() { r.fail(ErrKilled) }

// Started returns a channel that is closed when the API listens.
func (r *Replica) Started() <-chan struct{} { return r.up }

// APIAddr returns the address that the API listens on, "" before Started.
func (r *Replica) APIAddr() string {
	select {
	case <-r.up:
		return r.server.Addr().String()
	default:
		return ""
	}
}

// drainTimeout is how long the requests of clients may take when the replica stops.
const drainTimeout = 3 * time.Second

// Run runs the replica until ctx ends, and then returns nil. It returns an error if the replica had to stop.
func (r *Replica) Run(ctx context.Context) error {
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var parts sync.WaitGroup
	for _, run := range []func(context.Context){
		r.chain.Run, r.follower.run, r.upstream.run, r.repairer.Run, r.scrubber.Run, r.installer.Run, r.backfill.Run,
		r.oldEvents.Run,
	} {
		parts.Go(func() { run(running) })
	}
	serve, err := r.listenForReaders(ctx)
	if err == nil {
		parts.Go(func() { serve(running) })
	}
	if err == nil && r.cfg.Net == nil {
		err = r.admin.Start(ctx)
	}
	if err == nil {
		err = r.server.Start(ctx)
	}
	if err == nil {
		close(r.up)
		r.log.Info().Str("api", r.APIAddr()).Uint64("height", uint64(r.State().Height())).Msg("replica started")
		select {
		case <-ctx.Done():
		case err = <-r.fatal:
		case err = <-r.server.Failed():
		case err = <-r.admin.Failed():
		}
	}
	drain, end := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer end()
	if errors.Is(err, ErrKilled) {
		end()
	}
	r.events.Close()
	r.watchers.Close()
	for _, shutdown := range []func(context.Context) error{r.server.Shutdown, r.admin.Shutdown} {
		if late := shutdown(drain); drain.Err() == nil { // otherwise the requests that were left have been cut off
			err = errors.Join(err, late)
		}
	}
	cancel()
	parts.Wait()
	r.EndQueries()
	r.upstream.close()
	return errors.Join(err, r.sync.Close(), r.store.Close())
}

// Close closes a replica that was never run.
func (r *Replica) Close() error {
	r.upstream.close()
	return errors.Join(r.sync.Close(), r.store.Close())
}

// readerConns is how many other replicas may fetch states and blocks here.
const readerConns = 256

// listenForReaders listens for other replicas. The returned function serves states and final blocks to them until its
// context ends.
func (r *Replica) listenForReaders(ctx context.Context) (serve func(context.Context), err error) {
	addr := r.cfg.Sync.Listen
	if addr == "" {
		return func(context.Context) {}, nil
	}
	network := r.cfg.Net
	if network == nil {
		network = driver.SystemNetwork()
	}
	l, err := network.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for readers on %s: %w", addr, err)
	}
	readers := statesync.Readers{
		Handler: api.CheckHosts(r.cfg.API, r.sync), MaxConns: readerConns, Certificate: r.cfg.API.Certificate,
		Logger: r.log,
	}
	return func(ctx context.Context) {
		if err := readers.Serve(ctx, l); err != nil {
			r.fail(err)
		}
	}, nil
}

// observer is the Replica as the chain sees it.
type observer Replica

var _ execution.Observer = (*observer)(nil)

// Finalized implements execution.Observer.
func (r *observer) Finalized(b *block.Block) {
	r.events.Publish(api.Event{Block: wire.NewBlockEvent(b)})
}

// Installed implements execution.Observer.
func (r *observer) Installed(b *block.Block, _ *chain.State) {
	r.events.Publish(api.Event{Block: wire.NewBlockEvent(b)})
}

// Rejected implements execution.Observer. Only leaders reject.
func (*observer) Rejected(core.Term, []execution.Rejection) {}
