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
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus"
	"github.com/baton-ha/baton/node/consensus/keyring"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/consensus/trace"
	"github.com/baton-ha/baton/node/internal/catchup/statesync"
	"github.com/baton-ha/baton/node/internal/execution/mempool"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/core"
)

// Config has the settings and dependencies of an Engine. Restore needs only the fields up to Logger.
type Config struct {
	settings.Sections
	// ID is the name of this node, the proposer of the blocks that it builds.
	ID string
	// Keys sign the blocks while this node is the leader.
	Keys     *keyring.Ring
	Store    *blockstore.Store
	Executor *chain.Executor
	Logger   zerolog.Logger

	// AppSection is the application's section of the config file, for a [chain.Loader].
	AppSection json.RawMessage
	// Supervisor is nil without one.
	Supervisor Supervisor
	// Monitor receives the troubles of the application, and Metrics its counters.
	Monitor *health.Monitor
	Metrics prometheus.Registerer

	// MayObserve means that this node has no vote, so its program may lack the code of the present blocks (PROTOCOL
	// U4).
	MayObserve bool

	// Backpressure bounds how far execution runs ahead of the finalizer. The zero value stands for DefaultBackpressure.
	Backpressure Backpressure
	// Growth limits how fast the chain grows.
	Growth *mempool.Limiter
	// Trace records signatures, nil records nothing.
	Trace *trace.Writer

	// View is the newest state of the owner loop.
	View *pubsub.Value[replication.View]
	// Trusted is a block that the chain must have.
	Trusted statesync.TrustedBlock
	// Stopping is closed when the node stops.
	Stopping <-chan struct{}

	Owner    Owner
	Observer Observer
	Repairer Repairer
	Loop     Loop
	Clock    Clock
	// Cluster may be nil in tests.
	Cluster Cluster
	// Disk may be nil if there is always room.
	Disk Disk
	// Backups may be nil if no block has to wait for a backup.
	Backups Backups
	// Speed may be nil if all members are near.
	Speed Speed
}

// Speed has the measurements of this node and its network: *cluster.Speed.
type Speed interface {
	// Pace returns the time between two blocks if the majority is far away, otherwise 0.
	Pace() time.Duration
	// Executed records the time for a block with this number of transactions.
	Executed(took time.Duration, txs int)
}

// Disk is the disk of this node's data directory.
type Disk interface {
	// NoSpace reports whether it lacks room for new blocks.
	NoSpace() bool
}

// Backups are those of a processor: *cluster.Backups.
type Backups interface {
	// Awaited returns the lowest block that the node must have until a backup has it, and false if there is none. After
	// the install of a snapshot it may be below the node's lowest block.
	Awaited() (block.Height, bool)
}

// Cluster is the cluster that this node leads: *node.Node.
type Cluster interface {
	// Formed returns the term in which a recovery has formed it, 0 for the first cluster of a chain.
	Formed() uint64
	// Disabled returns the types of messages that the operators have disabled for a version of the application.
	Disabled(version string) []string
}

// Owner is the node that runs the engine: *base.Base.
type Owner interface {
	// Fail stops the node with an error.
	Fail(err error)
}

// Supervisor outlives the process of a node, and remembers the work of the application in which earlier processes
// ended (PROTOCOL A3). Its methods are called concurrently.
type Supervisor interface {
	// Begin is called before the application executes a piece of work, and End with its result afterwards. id is the
	// same for the same work, and name is for people. Of the work that runs when the process ends, that of the lowest
	// rank is suspected. Only rank 0 can be poison after one death.
	Begin(id [32]byte, name string, rank uint8) (slot int)
	End(slot int)
	// Poison returns the names of the poison work, by id.
	Poison() map[[32]byte]string
	// Restart declares work poison that does not end. It stops the node in good order, and starts a new process.
	Restart(id [32]byte, name string)
}

// The ranks of work, see Supervisor.Begin.
const (
	rankNew   uint8 = iota // the work of a leader, which no node has survived yet
	RankQuery              // a query or a dry run, which is often running when something else ends the process
	rankBlock              // the block of another node, which has survived it
)

// Supervise records a piece of work with a supervisor, which may be nil, until end is called.
func Supervise(s Supervisor, id block.Hash, name string, rank uint8) (end func()) {
	if s == nil {
		return func() {}
	}
	slot := s.Begin(id, name, rank)
	return func() { s.End(slot) }
}

// Clock gives new blocks their time.
type Clock interface {
	// BlockTimeMs returns the time in Unix milliseconds, or false if no block may be built now (PROTOCOL T5).
	BlockTimeMs() (int64, bool)
}

// Observer receives what was decided.
type Observer interface {
	// Finalized is called for each final block, in the order of heights, when FinalChain has it. It must not wait for
	// later ones.
	Finalized(b *block.Block)
	// Installed is called when an installed snapshot is durable and FinalChain ends with it. The blocks between the
	// last final block and b are not on this node. It must not wait for later blocks.
	Installed(b *block.Block, st *chain.State)
	// Rejected is called with the transactions that this node, as the leader of a term, has rejected.
	Rejected(term core.Term, rejections []Rejection)
}

// Repairer repairs damaged data.
type Repairer interface {
	// RepairNow repairs the block that err reports as damaged. It returns true if the block can be read again.
	RepairNow(ctx context.Context, err error) bool
	// Report starts the repair of what err reports as damaged. It returns false if err is about something else.
	Report(err error) bool
	// StateDamaged stops the node: its stored state cannot be used any more.
	StateDamaged(cause error)
}

// Loop is the owner loop: *consensus.Loop. The functions that its methods are given run in one step of
// the loop: what they check still holds when the core acts on it (PROTOCOL R1, R8). The methods do not wait for that
// step. They return false if there will be none because the node stops.
type Loop interface {
	// Propose proposes a block that this node built as the leader. proposed gets the result in the same step.
	Propose(b *block.Block, proposed func(error)) bool
	// Executed reports the result of an execution, which result returns in the loop's step.
	Executed(b block.Hash, result func() consensus.Result) bool
	// Install replaces the own chain by a snapshot if start, called in the loop's step, returns true. done gets the
	// result. If that is nil the loop calls [Snapshot.Begin] as soon as the change is written.
	Install(s consensus.Snapshot, start func() bool, done func(error)) bool
	// WithChain calls use with the replication core.
	WithChain(use func(consensus.OwnChain)) bool
}

var (
	// ErrWrongChain is returned by Restore when the data directory holds another chain than the genesis file.
	ErrWrongChain = errors.New("data directory belongs to another chain")
	// ErrWrongKey is returned when the processor key of the config is not in the chain's state.
	ErrWrongKey = keyring.ErrWrongKey
)

// heightBelow returns the height n below h, 0 if there is none.
func heightBelow(h, n block.Height) block.Height { return max(h, n) - n }
