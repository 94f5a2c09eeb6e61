package processor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/backup/tracker"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/cluster/timeline"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health/fitness"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/submit"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/node/internal/upgrade"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Node is one processor of a chain. Create it with New, and call Run once. A process may run several nodes. A Node only
// starts and stops its components, which wiring.go creates.
type Node struct {
	*fullnode.Backend
	// Admin contains the components that serve the admin socket, and Upgrades is one of them.
	Admin    server.AdminBackend
	Upgrades *upgrade.Coordinator

	cfg         Config
	log         zerolog.Logger
	start       time.Time
	keys        *keyring.Ring
	storedPeers membership.StoredPeers
	metrics     *metrics
	reloadMu    sync.Mutex    // serializes config changes
	workerDone  chan struct{} // closed when the application's Worker has returned

	// The components, in the order in which they are created.
	fullNode *fullnode.Node
	store    *blockstore.Store      // same as in fullNode
	ex       *statemachine.Executor // same as in fullNode
	finals   *execution.FinalChain  // same as in fullNode
	identity peerapi.ChainIdentity
	agent    *recovery.Agent

	link    *peer.Link
	client  *peerapi.Client   // communicates over link
	members *fastsync.Members // communicates over link
	peers   *membership.PeerList

	marker           *consensus.Marker
	loop             consensus.Loop
	view             pubsub.Value[replication.View] // the latest state published by the owner loop
	raft             *driver.Node
	bootstrapBlocker string // see [Config.bootstrapBlocker]

	settings     *clusterSettings
	reports      *cluster.Reports
	clocks       *cluster.ClockMonitor
	latency      *cluster.LatencyMonitor
	prober       *cluster.Prober
	failures     *cluster.FailureDetector
	genesisCheck *cluster.GenesisChecker

	signatures *consensus.Signatures
	space      fitness.Space
	growth     mempool.Limiter
	backups    *tracker.Tracker
	engine     *execution.Engine
	rotation   *membership.KeyRotation
	fitness    *fitness.Monitor
	others     *memberClient
	submit     *submit.Tracker

	status   *statusReporter
	timeline *timeline.Log
	poller   *cluster.StatusPoller
	recorder *timeline.Recorder
	checker  *healthChecker

	membership   *membership.Manager
	inspector    *inspector
	bootstrapper *bootstrapper
	proposer     *upgrade.Proposer
}

// New opens the data directory, repairs any corrupt data that is needed for startup, restores the latest state and
// creates all components. Its errors include blockstore.ErrInUse, *blockstore.CorruptionError,
// execution.ErrWrongChain, execution.ErrWrongKey, driver.ErrStaleDir and recovery.ErrHalted.
func New(cfg Config) (*Node, error) {
	n, err := load(cfg)
	if err != nil {
		return nil, err
	}
	files, err := n.cfg.applyFDLimit()
	if err != nil {
		return nil, err
	}
	if n.fullNode, err = fullnode.Open(&n.cfg.Config, files, cfg.CheckDir); err != nil {
		return nil, err
	}
	if err := n.initComponents(); err != nil {
		if n.link != nil {
			_ = n.link.Close()
		}
		_ = n.fullNode.Store.Close()
		return nil, err
	}
	return n, nil
}

// load validates cfg and reads the node's files in meta_dir. It writes nothing, and returns a Node without components.
func load(cfg Config) (_ *Node, err error) {
	cfg.addSelfToPeers()
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Genesis == nil || cfg.ProcessorKey == nil {
		return nil, errors.New("config must set both Genesis and ProcessorKey")
	}
	cfg.applyMachine()
	n := &Node{cfg: cfg, log: cfg.Logger, start: time.Now(), workerDone: make(chan struct{})}
	if n.keys, err = keyring.Open(cfg.KeyRing()); err != nil {
		return nil, err
	}
	if n.storedPeers, err = cfg.PeersFile().Read(); err != nil {
		return nil, err
	}
	return n, nil
}

// CheckDir is the [fullnode.DirCheck] of a processor.
func (c Config) CheckDir(ctx context.Context, r *blockstore.Reader) error {
	n, err := load(c)
	if err != nil {
		return err
	}
	if r.ImportState() == blockstore.Importing {
		return blockstore.ErrImporting
	}
	if err := n.cfg.CheckStoredChain(ctx, r, n.keys, !WasVoter(r.Election())); err != nil {
		return err
	}
	synced, height, _ := r.Position()
	return consensus.NewMarker(n.cfg.Machine.Disk, c.MetaDir, c.ID, c.Genesis.ChainID).
		CheckDir(r.Election(), core.Position{Synced: core.Term(synced), Height: uint64(height)})
}

// CheckRestart returns the error with which [New] would refuse cfg on this running node's chain, because of its
// settings, its keys or its genesis file. It changes nothing.
func (n *Node) CheckRestart(cfg Config) error {
	if err := n.CheckChain(&cfg.Config); err != nil {
		return err
	}
	st := n.finals.State()
	return cfg.CheckKeys(st.Signers(), st.Height())
}

// CheckKeys returns the error with which [New] would refuse c because of its settings or its keys, on a chain that has
// these signers at this height. It changes nothing.
func (c Config) CheckKeys(signers block.Signers, height block.Height) error {
	n, err := load(c)
	if err != nil {
		return err
	}
	return n.keys.CheckConfiguredKey(signers, height)
}

// Run runs the node until ctx is canceled. It then transfers leadership, finishes the requests that it has accepted,
// closes all components and returns nil.
//
// Run returns an error if the node had to stop by itself. A failed write is neither acknowledged nor retried (PROTOCOL
// R24). If Run or New returns recovery.ErrHalted, the caller should run a recovery.HaltedNode and then create a new
// Node.
//
// Run returns [fullnode.ErrKilled] after Kill. If the stored state becomes unreadable, the node transfers leadership
// and Run returns [execution.ErrStateCorrupt]; the next call to New then rebuilds the state (PROTOCOL R25).
func (n *Node) Run(ctx context.Context) error {
	n.loop.Start(n.engine, n.signatures)
	if at, report := n.agent.LastRecovery(); !at.IsZero() {
		n.recorder.RecordRecovery(at, report)
	}
	if !n.cfg.LastCrash.Time.IsZero() {
		n.recorder.RecordCrash(n.cfg.LastCrash)
	}
	n.recorder.RecordStart(n.cfg.Version)
	n.fullNode.Go(func(ctx context.Context) { n.timeline.Run(ctx, n.log) })
	n.fullNode.Go(func(context.Context) { n.marker.Run(n.raft) })
	n.fullNode.Go(func(ctx context.Context) { n.peers.Persist(ctx, n.cfg.PeersFile(), n.agent.FormerAddrs()) })
	n.fullNode.StartTasks(ctx)
	n.fullNode.Go(n.engine.Run, n.submit.Run, n.poller.Run, n.fitness.Run, n.genesisCheck.Run, n.Upgrades.Run,
		n.proposer.Run, n.rotation.Run, n.watchSplitBrain, n.recorder.Run, n.prober.Run,
		n.bootstrapper.watchPermission, n.latency.Run)
	go func() { //nolint:contextcheck // the work ends with the parts, after the transfer of the leadership
		defer close(n.workerDone)
		newWorker(&n.cfg, n.fullNode, n.raft).run(n.fullNode.Context())
	}()
	//nolint:contextcheck // it runs until Close, not until ctx ends: the leadership is transferred first
	err := n.raft.Start()
	n.link.Start() // after the election, so that its first connections are not turned away
	if err != nil {
		err = fmt.Errorf("election: %w", err)
	} else {
		err = n.fullNode.Run(ctx)
	}
	n.status.stopping.Store(true)
	if !errors.Is(err, fullnode.ErrKilled) {
		n.recorder.RecordStop(err)
	}
	ctx = context.WithoutCancel(ctx)
	if err == nil || errors.Is(err, execution.ErrStateCorrupt) {
		n.transferLeadership(ctx)
		n.refuseLeadership(ctx)
	}
	if err == nil { // a node that has failed cannot finish any transaction
		err = n.fullNode.Drain(ctx, n.submit.Drain)
	}
	intact := err == nil || errors.Is(err, execution.ErrStateCorrupt) || errors.Is(err, driver.ErrStaleDir) ||
		errors.Is(err, fullnode.ErrKilled) || errors.Is(err, recovery.ErrHalted) ||
		errors.Is(err, recovery.ErrForeignImport)
	err = errors.Join(err, n.shutdown(ctx))
	if intact { // otherwise the store itself may have failed
		err = errors.Join(err, n.store.Close())
	}
	return err
}

// shutdown stops the components, starting with those that face clients.
func (n *Node) shutdown(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, fullnode.CloseTimeout)
	defer cancel()

	// Respond to waiting clients before closing the API.
	n.fullNode.Events.Close()
	n.submit.Stop()
	err := n.fullNode.CloseServers(ctx)

	// The components stop when their context is canceled. None of them waits for the owner loop.
	err = errors.Join(err, n.fullNode.Stop(n.raft, n.fullNode.Sync, n.link, n.submit))
	n.awaitWorker()
	n.members.Close()
	return err
}

// transferLeadership hands leadership to the most suitable other voter if this node is the leader. A transfer normally
// takes milliseconds, so it gives up after a few election timeouts.
func (n *Node) transferLeadership(ctx context.Context) {
	if v := n.view.Load(); !v.Leading || v.Members < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*n.cfg.Election.Timeout.Std())
	defer cancel()
	if err := n.raft.Transfer(ctx, ""); err != nil {
		n.log.Warn().Err(err).Msg("failed to transfer leadership before shutdown")
	}
}

// refuseLeadership prevents this node from being elected again. It does not wait long for an owner loop that is stuck.
func (n *Node) refuseLeadership(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	n.fitness.RefuseLeadership(ctx)
}

// Close closes a node that was never run.
func (n *Node) Close() error {
	return errors.Join(n.fullNode.Stop(n.submit, n.raft, n.fullNode.Sync, n.link), n.store.Close())
}

// Leading reports whether this node is the leader and currently holds a valid lease.
func (n *Node) Leading() bool { return n.raft.Leading() }

// FoundedTerm returns the term in which a disaster recovery formed this node's cluster, or 0 if none did.
func (n *Node) FoundedTerm() uint64 { return n.settings.FoundedTerm() }

// ExitNotice returns a message, signed with the node key, that tells the other nodes that this process has exited
// (PROTOCOL R23a). After the supervisor has seen the process exit, it sends the message to each of NoticeTargets.
// Until then the message must be kept secret.
func (n *Node) ExitNotice() []byte {
	return driver.SignExitNotice(n.cfg.NodeKey, n.raft.ExitNotice())
}

// NoticeSource returns the address from which the supervisor should send the exit notice, which is the address of the
// peer port. It may look up a host name, and returns the zero value if that fails.
func (n *Node) NoticeSource(ctx context.Context) netip.Addr {
	return n.cfg.Machines.ListenIP(ctx, n.cfg.PeerLink().Listen)
}

// NoticeTargets returns the addresses (host:port) of all other known nodes.
func (n *Node) NoticeTargets() []string {
	var out []string
	for _, m := range n.raft.Members() {
		if !m.Self && m.Addr != "" {
			out = append(out, n.raft.Addr(m.ID))
		}
	}
	return out
}

// CheckLoop waits until the owner loop has processed at least one more input, and returns an error if ctx is canceled
// first. A supervisor can use it to distinguish a busy node from a stuck node.
func (n *Node) CheckLoop(ctx context.Context) error { return n.raft.AwaitLoop(ctx) }
