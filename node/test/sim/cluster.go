package sim

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/test/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
)

const (
	chainID    = "sim"
	clientName = "clients" // name of the host that all clients run on
	dataDir    = "/data"
	metaDir    = "/meta"
)

// cluster is a set of machines on one network.
type cluster struct {
	seed      uint64
	plan      *Plan
	app       *Application // nil for the default application
	net       *simulated.Network
	http      *http.Client // dials from the clients' host
	fund      map[string]uint64
	traffic   []*traffic
	load      *traffic // the current client load
	histories []*checker.Era
	history   *checker.Era // history of the current cluster
	machines  []*machine   // the processors' machines
	replicas  []*machine
	retired   []*machine // processors that were replaced by other machines
	intruder  intruder
	probes    probeLog
	calendar  calendar
	archive   blockArchive  // empty unless Plan.Retention is set
	nodeKeys  int           // number of node keys that operators have generated
	index     Indexer       // the first replica's indexer, or nil
	external  externalChain // nil without a bridge
	active    atomic.Int64  // number of faults still in progress
	// verdictsTested counts the verdicts on which the operator has stopped a node or destroyed a disk.
	verdictsTested int
	// clocksRightAt is the virtual time after which no node takes into account a clock that was set years ahead.
	clocksRightAt time.Duration
	// lateClient is set while the client started by payLate is waiting for a response.
	lateClient atomic.Bool
	// slowBackfill is set from the start of a plan with SlowBackfill until its last fault has been injected, and
	// while trustVerdict replaces data directories.
	slowBackfill atomic.Bool
	// highest is approximately the highest final height on any machine. The blockCheckers update it.
	highest atomic.Uint64
	// upgrading is set from the installation of a new binary until the chain switches to its version.
	upgrading atomic.Bool
	// keepsNodes is set once a disk has failed, and disables the leak check. A node with a failed disk leaves its
	// store open until its process exits.
	keepsNodes atomic.Bool
	genesis    *chain.Genesis
	root       ed25519.PrivateKey // the root key in the genesis file
	log        io.Writer
	startedAt  time.Time
	breaks     []string // rules disabled for a mutation test

	traceMu sync.Mutex
	traced  int64 // timestamp of the latest trace line

	mu       sync.Mutex
	problems []string
	nodes    []nodeRef
}

func newKey(seed uint64, kind byte, i int) ed25519.PrivateKey {
	s := make([]byte, ed25519.SeedSize)
	binary.BigEndian.PutUint64(s, seed)
	s[30], s[31] = kind, byte(i)
	return ed25519.NewKeyFromSeed(s)
}

func publicKey(k ed25519.PrivateKey) ed25519.PublicKey { return k.Public().(ed25519.PublicKey) }

// newCluster returns a cluster whose machines have not been started yet. fund maps account keys to their genesis
// balances.
func newCluster(o Options, fund map[string]uint64) (*cluster, error) {
	c := &cluster{
		plan: o.Plan, net: simulated.NewNetwork(rand.New(rand.NewPCG(o.Seed, 2))), log: o.Log, startedAt: time.Now(),
		seed: o.Seed, breaks: o.Break, fund: fund, history: &checker.Era{}, app: o.App,
	}
	c.slowBackfill.Store(o.Plan.SlowBackfill)
	c.calendar.built = map[string]int{}
	c.histories = append(c.histories, c.history)
	users := c.net.NewHost(clientName, netip.MustParseAddr("10.0.1.1"))
	c.http = &http.Client{
		Transport: &http.Transport{
			DialContext: users.DialContext, MaxIdleConnsPerHost: 256, IdleConnTimeout: 10 * time.Second,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	c.index = o.Index
	processorKey := newKey(o.Seed, 1, 0)
	c.root = newKey(o.Seed, 1, 1)
	c.genesis = &chain.Genesis{
		ChainID: chainID, ChainVersion: firstVersion, Created: time.Now().UTC(),
		Processor: chain.Processor{PublicKey: chain.PublicKey(publicKey(processorKey))},
		Root:      chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{chain.PublicKey(publicKey(c.root))}},
		Balances:  map[chain.PublicKey]map[string]chain.Amount{},
	}
	if o.App != nil {
		c.genesis = o.App.Genesis
		processorKey = o.App.Processor
	}
	for text, amount := range fund {
		key, err := chain.ParsePublicKey(text)
		if err != nil {
			return nil, err
		}
		c.genesis.Balances[key] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(amount)}
	}
	if o.Plan.Bridge {
		var err error
		if c.external, err = newExternalChain(c, o.Seed, users.DialContext); err != nil {
			return nil, err
		}
	}
	if err := statemachine.RecordBlockZero(c.genesis, c.version(0)); err != nil {
		return nil, err
	}
	var peers []peer.Peer
	for i := range o.Plan.Nodes {
		m := c.newMachine(fmt.Sprintf("node%d", i+1), i)
		c.machines = append(c.machines, m)
		peers = append(peers, peer.Peer{ID: m.id, Addr: m.peerAddr(), PublicKey: publicKey(newKey(o.Seed, 3, i))})
	}
	for i, m := range c.machines {
		cfg := processor.DefaultConfig()
		cfg.API.RequireGenesis = false // some scenarios sign before block 0 exists
		cfg.ID, cfg.DataDir, cfg.MetaDir = m.id, dataDir, metaDir
		cfg.Genesis, cfg.ProcessorKey = c.genesis, processorKey
		cfg.NodeKey = newKey(o.Seed, 3, i)
		cfg.Peers = peers
		cfg.Election.MaxVoters = o.Plan.Nodes
		cfg.API.Listen, cfg.API.Page, cfg.Sync.Listen = m.apiAddr(), false, m.readersAddr()
		c.smallLimits(&cfg.Sections)
		if o.Plan.Retention > 0 {
			shortenRetention(&cfg.Sections, o.Plan.Retention)
		}
		cfg.Logger = c.logger(m.id)
		if o.Tune != nil {
			o.Tune(&cfg)
		}
		m.config = &cfg
		first := cfg
		first.Machine.Disk = m.disk
		if err := first.PermitBootstrap(); err != nil {
			return nil, err
		}
		m.open = func(p *process) (server, error) { return c.openNode(p, cfg) }
	}
	for i := range o.Plan.Replicas {
		m := c.newMachine(fmt.Sprintf("replica%d", i+1), o.Plan.Nodes+i)
		cfg := replica.DefaultConfig()
		cfg.API.RequireGenesis = false // some scenarios sign before block 0 exists
		cfg.ID, cfg.DataDir, cfg.Genesis, cfg.Logger = m.id, dataDir, c.genesis, c.logger(m.id)
		cfg.API.Listen, cfg.API.Page = m.apiAddr(), false
		c.smallLimits(&cfg.Sections)
		if o.Plan.Bridge {
			cfg.Sync.Mode = settings.ModeBlock // an approver executes every block
		}
		for _, n := range c.machines {
			cfg.Upstream, cfg.Sync.Sources = append(cfg.Upstream, "http://"+n.apiAddr()),
				append(cfg.Sync.Sources, "http://"+n.readersAddr())
		}
		m.open = func(p *process) (server, error) { return c.openReplica(p, i, cfg) }
		c.replicas = append(c.replicas, m)
	}
	return c, nil
}

func (c *cluster) newMachine(id string, i int) *machine {
	rng := rand.New(rand.NewPCG(c.seed, 100+uint64(i)))
	m := &machine{
		c: c, id: id, addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), apps: []chain.App{c.version(0)},
		random: rng.Uint64(), history: c.history, traces: map[*checker.Era][]*bytes.Buffer{},
		clock: simulated.NewClock(rng.Int64N(2*c.plan.Drift+1) - c.plan.Drift), disk: simulated.NewDisk(rng),
		workers: randomWorkers(rand.New(rand.NewPCG(c.seed, 1<<32+uint64(i)))),
	}
	_ = errors.Join(m.disk.MkdirAll(dataDir, 0), m.disk.MkdirAll(metaDir, 0)) // cannot fail on an empty disk
	return m
}

// randomWorkers chooses how a machine splits the work of a block. Simulated blocks are small, so half of the machines
// split even the smallest jobs.
func randomWorkers(rng *rand.Rand) parallel.Workers {
	counts, minParts := []int{1, 2, 4, 16}, []int{1, 1, 4, parallel.Default().MinPart}
	return parallel.Workers{Count: counts[rng.IntN(len(counts))], MinPart: minParts[rng.IntN(len(minParts))]}
}

// smallLimits shrinks the caches and the checkpoint interval, so that even a short run takes checkpoints and installs
// snapshots.
func (c *cluster) smallLimits(s *settings.Sections) {
	s.Limits.StoreCacheBytes = 4 << 20
	s.Limits.StateCacheBytes = 1 << 20
	s.Limits.MinFreeBytes = settings.SmallMinFreeBytes // a simulated disk that is low must stay above the reserve
	s.State.CheckpointBlocks = 40
	if c.plan.SlowBackfill {
		s.State.CheckpointBlocks = slowCheckpointBlocks
	}
}

// configure returns cfg with the application versions and the simulated network, disk, clock, random source and workers
// of this process.
func (p *process) configure(cfg processor.Config) processor.Config {
	cfg.Apps = p.apps
	cfg.Machine = fullnode.Machine{
		Net: p.host, Disk: p.disk, Clock: p.clock, Rand: newRandom(p.m.random, p.number).int64N, Workers: p.m.workers,
		CPU: cfg.Machine.CPU,
	}
	return cfg
}

func (c *cluster) openNode(p *process, cfg processor.Config) (server, error) {
	cfg = p.configure(cfg)
	cfg.Apps, cfg.Machine.WrapArchive = p.wrapApps(), p.m.wrapArchive
	cfg.Trace = trace.New(p, cfg.Logger)
	cfg.Trace.SetClock(c.traceTime, func(i core.Instant) time.Duration {
		return time.Duration(p.clock.Peek().Mono - i.Mono)
	})
	c.breakRules(&cfg) // Some rules already apply during processor.New.
	n, err := processor.New(cfg)
	if err != nil {
		return nil, err
	}
	if c.external != nil {
		if err := c.external.Attach(n, cfg.Logger); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	if c.plan.Retention > 0 {
		if err := c.attachArchiver(n); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	c.breakRules(n)
	trackNode(c, p.m.id, n)
	p.m.blocks.attach(p, n.FinalChain(), cfg.Retention.Period.Std())
	return n, nil
}

func (c *cluster) openReplica(p *process, i int, cfg replica.Config) (server, error) {
	cfg.Apps = p.apps
	cfg.Machine = fullnode.Machine{Net: p.host, Disk: p.disk, Workers: p.m.workers, WrapArchive: p.m.wrapArchive}
	r, err := replica.New(cfg)
	if err != nil {
		return nil, err
	}
	trackNode(c, p.m.id, r)
	p.m.blocks.attach(p, r.FinalChain(), cfg.Retention.Period.Std())
	if c.index != nil && i == 0 {
		if err := c.index.Attach(r, &cfg); err != nil {
			return nil, errors.Join(err, r.Close())
		}
	}
	if c.external != nil {
		release, err := c.external.AttachRoles(r, i, p.host.DialContext, cfg.Logger)
		if err != nil {
			return nil, errors.Join(err, r.Close())
		}
		return &replicaWithRoles{r, release}, nil
	}
	return r, nil
}

// timestampHook is a zerolog hook that adds the virtual time to each log line.
type timestampHook struct{ c *cluster }

// Run implements zerolog.Hook.
func (h timestampHook) Run(e *zerolog.Event, _ zerolog.Level, _ string) {
	e.Str("t", h.c.now().String())
}

// random is a source of random numbers that is safe for concurrent use.
type random struct {
	mu  sync.Mutex
	rng *rand.Rand
}

func newRandom(seed uint64, run int) *random {
	return &random{rng: rand.New(rand.NewPCG(seed, uint64(run)))}
}

func (r *random) int64N(n int64) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rng.Int64N(n)
}

// logger returns the logger of a node.
func (c *cluster) logger(id string) zerolog.Logger {
	if c.log == nil {
		return zerolog.Nop()
	}
	return zerolog.New(c.log).Hook(timestampHook{c}).With().Str("node", id).Logger()
}

// now returns the virtual time since the start of the run.
func (c *cluster) now() time.Duration { return time.Since(c.startedAt) }

func (c *cluster) logf(format string, args ...any) {
	if c.log != nil {
		fmt.Fprintf(c.log, "%12v  %s\n", c.now(), fmt.Sprintf(format, args...)) //nolint:errcheck // for people
	}
}

func (c *cluster) reportProblem(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	text := fmt.Sprintf("%v: ", c.now().Round(time.Millisecond)) + fmt.Sprintf(format, args...)
	c.problems = append(c.problems, text)
	c.logf("PROBLEM %s", text)
}

// traceTime returns the timestamp for a trace event on any node. It is the virtual time in nanoseconds, adjusted to be
// strictly increasing so that simultaneous events keep their order.
func (c *cluster) traceTime() int64 {
	c.traceMu.Lock()
	defer c.traceMu.Unlock()
	c.traced = max(c.traced+1, int64(time.Since(c.startedAt)))
	return c.traced
}

func (c *cluster) urls() []string { return urls(c.all()) }

func urls(of []*machine) []string {
	var out []string
	for _, m := range of {
		out = append(out, "http://"+m.apiAddr())
	}
	return out
}

// leader returns a machine whose node is currently the leader, or nil if there is none.
func (c *cluster) leader() *machine {
	for _, m := range c.machines {
		if n := m.node(); n != nil && n.Leading() {
			return m
		}
	}
	return nil
}

// waitUntil polls ok until it returns true or limit has passed, and reports whether it returned true.
func (c *cluster) waitUntil(limit time.Duration, ok func() bool) bool {
	for end := time.Now().Add(limit); !ok(); <-time.After(10 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// settled returns a condition that is true once all nodes and replicas are ready and have stayed at the same final
// height for a second. The wait is necessary because some blocks are produced without any client request.
func (c *cluster) settled() func() bool {
	latest, since := block.Height(0), time.Now()
	return func() bool {
		for _, m := range c.all() {
			n := m.server()
			if n == nil || n.Ready() != nil || n.Latest(context.Background()) != latest {
				if n != nil {
					latest = n.Latest(context.Background())
				}
				since = time.Now()
				return false
			}
		}
		return time.Since(since) > time.Second
	}
}

// all returns all machines: first the processors, then the replicas.
func (c *cluster) all() []*machine { return slices.Concat(c.machines, c.replicas) }

// breakRules disables the rules listed in Options.Break in the given component. This only works in a build with the
// node/test/mutants overlay.
func (c *cluster) breakRules(part any) {
	if mutant, ok := part.(interface{ Break(rules ...string) }); ok {
		mutant.Break(c.breaks...)
	} else if len(c.breaks) > 0 {
		panic("sim: rules can be switched off only with the overlay of node/test/mutants: use make sim")
	}
}
