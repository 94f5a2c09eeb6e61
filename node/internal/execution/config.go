package execution

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Config contains the settings and dependencies of an Engine. [Restore] needs only the fields up to and including
// MachineClock.
type Config struct {
	settings.Sections
	// ID is this node's name. It is recorded as the proposer of the blocks that this node builds.
	ID string
	// Keys holds the processor keys that sign blocks while this node is the leader.
	Keys     *keyring.Ring
	Store    *blockstore.Store
	Executor *statemachine.Executor
	Logger   zerolog.Logger

	// MayObserve is set if this node is not a voter. Its binary may then contain only a future application version,
	// which cannot execute the current blocks (internals/execution.md U4).
	MayObserve bool

	// Status, if not nil, receives progress messages during a slow startup. Closing Interrupt aborts the startup.
	Status    func(string)
	Interrupt <-chan struct{}

	// MachineClock drives the retention clock. If it is nil, the system's clocks are used.
	MachineClock driver.Clock

	// AppSection is the application's section of the config file. It is passed to the application's [chain.Loader].
	AppSection json.RawMessage
	// Supervisor is nil if the node runs without a supervising process.
	Supervisor Supervisor
	// Monitor receives reports of application problems. The application's counters are registered with Metrics.
	Monitor *health.Monitor
	Metrics prometheus.Registerer

	// Backpressure limits how far execution may run ahead of the finalizer. The zero value selects the defaults.
	Backpressure Backpressure
	// Growth limits how fast the chain grows.
	Growth *mempool.Limiter
	// Signatures provides the signature that makes a committed block final.
	Signatures *consensus.Signatures

	// View is the latest replication status published by the owner loop.
	View *pubsub.Value[replication.View]
	// Trusted pins a block that the chain must contain.
	Trusted Pin
	// Stopping is closed when the node stops.
	Stopping <-chan struct{}

	Owner    Owner
	Observer Observer
	Repairer Repairer
	Loop     Loop
	Clock    Clock
	// Cluster may be nil in tests.
	Cluster Cluster
	// Disk may be nil, in which case free disk space is not checked.
	Disk Disk
	// Backups may be nil if blocks can be pruned without being backed up first.
	Backups Backups
	// Latency may be nil, in which case network latency to all members is assumed to be low.
	Latency LatencyMonitor
}

// LatencyMonitor tracks this node's execution speed and network latency. *cluster.LatencyMonitor implements it.
type LatencyMonitor interface {
	// PipelineInterval returns the interval at which to build blocks if the latency to the majority is high, and 0
	// otherwise.
	PipelineInterval() time.Duration
	// RecordExecution records how long it took to execute a block of txs transactions.
	RecordExecution(took time.Duration, txs int)
}

// Disk reports on the disks that hold the data directories.
type Disk interface {
	// NoSpace reports whether this node's disk is too full to store new blocks.
	NoSpace() bool
	// ReadOnly reports whether this node, as the leader, must not extend the chain for clients or scheduled messages,
	// because its own disk or a disk that the majority needs is too full (PROTOCOL R24).
	ReadOnly() bool
}

// Backups reports a processor's backup progress, so that blocks are not pruned before they are backed up.
// *tracker.Tracker implements it.
type Backups interface {
	// RetentionHeight returns the height of the lowest block that must be kept until it is backed up, or false if there
	// is none. After a snapshot install, the height may be below the node's oldest block.
	RetentionHeight() (block.Height, bool)
}

// Cluster provides the cluster-wide settings that the leader needs to build blocks.
type Cluster interface {
	// FoundedTerm returns the term in which disaster recovery formed this cluster, or 0 for the chain's original
	// cluster.
	FoundedTerm() uint64
	// Disabled returns the message types that operators have disabled for the given application version.
	Disabled(version string) []string
}

// Owner is the node that runs the engine. *fullnode.Node implements it.
type Owner interface {
	// Fail stops the node with an error.
	Fail(err error)
}

// Supervisor is the interface to the parent process that supervises a node. The parent outlives the node's process,
// and remembers which application work was running when earlier processes crashed (internals/execution.md A3). Work
// that is blamed for a crash is called poison, and is not executed again. The methods are called concurrently.
type Supervisor interface {
	// Begin is called before the application executes a unit of work. Call End with the returned slot afterwards. id
	// identifies the work across restarts, and name is a human-readable description. If the process crashes, the
	// running work with the lowest rank is blamed. Only work of rank 0 can be marked as poison after a single crash.
	Begin(id [32]byte, name string, rank uint8) (slot int)
	End(slot int)
	// SetGroup assigns the work in slot to an order group, which becomes poison too after several crashes or hangs
	// (internals/execution.md A8). background marks work that runs for long, and is therefore often running by
	// coincidence.
	SetGroup(slot int, group [32]byte, background bool)
	// Poison returns the names of the work and the groups that are blamed for earlier crashes or hangs, keyed by id.
	Poison() map[[32]byte]string
	// ReportHang marks hung work as poison, and reports whether its group, which may be zero, has become poison too.
	ReportHang(id, group [32]byte, name string) (groupBlamed bool)
	// Restart shuts the node down gracefully, and starts a new process.
	Restart()
}

// Ranks determine which running work is blamed for a crash: the lowest rank comes first. See Supervisor.Begin.
const (
	rankNew   uint8 = iota // the leader's work, which no node has executed successfully yet
	RankQuery              // a query or dry run, which is often running by coincidence during a crash
	rankBlock              // another node's block, which that node has executed without crashing
)

// Supervise registers a unit of work as running with the supervisor s until end is called. s may be nil.
func Supervise(s Supervisor, id block.Hash, name string, rank uint8) (end func()) {
	if s == nil {
		return func() {}
	}
	slot := s.Begin(id, name, rank)
	return func() { s.End(slot) }
}

// Clock provides the timestamps of new blocks.
type Clock interface {
	// BlockTimeMs returns the time in Unix milliseconds, or false if no block may be built now
	// (internals/transactions.md T5).
	BlockTimeMs() (int64, bool)
}

// Observer is notified of final blocks, installed snapshots and rejected transactions.
type Observer interface {
	// Finalized is called for each final block, in height order, after the block has been added to the FinalChain. It
	// must not wait for later blocks.
	Finalized(b *block.Block)
	// Installed is called once an installed snapshot is durable and its block b is the tip of the FinalChain. This
	// node does not have the blocks between the previous final block and b. Installed must not wait for later blocks.
	Installed(b *block.Block, st *statemachine.State)
	// Rejected is called with the transactions that this node has rejected as the leader of term.
	Rejected(term core.Term, rejections []Rejection)
}

// Repairer repairs corrupt data in the store.
type Repairer interface {
	// RepairNow synchronously repairs the block that err reports as corrupt. It returns true if the block is readable
	// again.
	RepairNow(ctx context.Context, err error) bool
	// Report starts a background repair of the data that err reports as corrupt. It returns false for any other kind
	// of error.
	Report(err error) bool
	// ReportStateCorrupt stops the node because its stored state is no longer usable.
	ReportStateCorrupt(cause error)
}

// Loop is the engine's interface to the owner loop. *consensus.Loop implements it.
//
// Callbacks passed to its methods run within a single step of the loop, so any condition that they check still holds
// when the replication core acts on it (PROTOCOL R1, R8). The methods return without waiting for that step. They
// return false if the step will never run because the node is stopping.
type Loop interface {
	// Propose proposes a block that this node built as the leader. The loop calls proposed with the result in the same
	// step.
	Propose(b *block.Block, proposed func(error)) bool
	// Executed reports that block b has been executed. The loop calls result to obtain the outcome.
	Executed(b block.Hash, result func() consensus.Result) bool
	// Install replaces the local chain with a snapshot, provided that start returns true when the loop calls it. done
	// receives the result. On success, the loop calls [Snapshot.Begin] when it writes the change.
	Install(s consensus.Snapshot, start func() bool, done func(error)) bool
	// WithChain calls use on the owner loop, giving it access to the replication core's chain.
	WithChain(use func(consensus.LocalChain)) bool
}

var (
	// ErrWrongChain is returned by Restore when the data directory and the genesis file belong to different chains.
	ErrWrongChain = errors.New("data directory belongs to another chain")
	// ErrWrongKey is returned when the configured processor key is not listed in the chain's state.
	ErrWrongKey = keyring.ErrWrongKey
)

// heightBelow returns h-n, or 0 if n is greater than h.
func heightBelow(h, n block.Height) block.Height { return max(h, n) - n }

// Pin returns an error if a block contradicts the operator's trusted block. A nil Pin accepts every block.
type Pin func(block.Height, block.Hash) error

// Check calls p, unless it is nil.
func (p Pin) Check(h block.Height, hash block.Hash) error {
	if p == nil {
		return nil
	}
	return p(h, hash)
}
