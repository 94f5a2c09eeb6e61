package consensus

import (
	"context"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/consensus/trace"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Config has the settings of a [Loop], and the other parts of the node that it uses.
type Config struct {
	ID          core.NodeID
	Genesis     block.Hash // of block 0
	MinElection time.Duration
	// MaxInflight bounds the blocks that are proposed and not committed.
	MaxInflight int

	Store      *blockstore.Store
	Marker     *Marker
	Signatures *Signatures
	Executor   Executor
	Peers      Peers
	Observer   Observer
	Tasks      Tasks
	// Trace records the steps for a checker. It is nil in production.
	Trace  *trace.Writer
	Logger zerolog.Logger
}

// Executor builds and executes blocks: *execution.Engine. It reports back with [Loop.Propose] and [Loop.Executed]. Only
// TryExecuteInline is called outside of the owner loop; no other method may wait.
type Executor interface {
	// Execute starts to execute a block of another node.
	Execute(b *block.Block)
	// TryExecuteInline executes a small block at once. It returns true if that has reproduced the block's state root.
	TryExecuteInline(b *block.Block) bool
	// HasState reports whether the executor still has the state after a block.
	HasState(b block.Hash) bool
	// Result returns the result of a block that was built or reproduced here, and is about to be appended.
	Result(b block.Hash) block.Result
	// CodeAfter returns whether this program has the code for the child of a block. An old program stops at the last
	// block of its version, without refusing the next one (U2).
	CodeAfter(b block.Hash) replication.NextCode
	// BuildOn lets the leader of a term build on its tip, until StopBuilding.
	BuildOn(tip replication.Ref, term core.Term)
	StopBuilding()
	// Finalize starts to make the blocks up to a committed height final. It passes each of them to
	// [Signatures.SignCommitted]. term is the term of the commit certificate.
	Finalize(h block.Height, term core.Term, own OwnChain)
}

// Peers is the link to the other members: *peerapi.Client.
type Peers interface {
	// SendChain queues a message without waiting. After an error it is lost, and the protocol repeats it.
	SendChain(m *replication.Message) error
	// MessageArriving reports, without waiting, whether a long message of a member has begun to arrive.
	MessageArriving(id string) bool
	// Fetch asks a member for blocks, and waits for the answer.
	Fetch(ctx context.Context, id string, q replication.Fetch) ([]replication.Certified, error)
}

// Observer is the rest of the node: package node implements it. The owner loop calls it, so no method may wait.
type Observer interface {
	// Configuration is called in each step with the present members, changed or not.
	Configuration(cfg core.Configuration)
	// ViewChanged publishes the state after a step, before the step's events and messages. The views are never
	// modified, so the observer may keep them.
	ViewChanged(old, now *replication.View)
	// Event is called with each event of the replication core, before the loop acts on it.
	Event(e replication.Event)
	// Dropped counts a message that Peers.SendChain has refused.
	Dropped()
}

// Tasks runs functions on goroutines that end with the node: *base.Base.
type Tasks interface {
	Go(tasks ...func(ctx context.Context))
}

// Open gives the loop the stored chain. It returns driver.ErrStaleDir if the marker records more than the store has.
// Such a node has forgotten votes or blocks that others rely on, and must not take part (R3).
func (l *Loop) Open(cfg Config, now core.Instant) (err error) {
	l.cfg = cfg
	l.trace = cfg.Trace
	l.view = &replication.View{}
	if l.chain, err = newChain(&cfg, now); err != nil {
		return err
	}
	return cfg.Marker.CheckDir(cfg.Store.Election(), l.chain.Position())
}

// NewElection creates the election in whose owner loop this Loop runs. It sets the options that connect the two, and
// the store. Call it once, after Open. The caller starts and closes the result.
func (l *Loop) NewElection(o driver.Options) (*driver.Node, error) {
	store, marker := l.cfg.Store, l.cfg.Marker
	// The directory looks new, but the marker or the import shows that the chain has a cluster already. A bootstrap
	// would form a second one, which would sign other blocks at the same heights (R26).
	if neverJoined(store) && (marker.Exists() || store.Import() == blockstore.ImportedJoins) {
		o.Config.NeverBootstrap = true
	}
	o.Store = ElectionStore{store}
	o.Hook = l.hook()
	o.AfterStep = l.afterStep
	o.OnReady = l.traceElection()
	o.ChangeRegister = changeRegister
	election, err := driver.New(o)
	if err != nil {
		return nil, fmt.Errorf("election: %w", err)
	}
	l.election = election
	// The marker gets the boot number of this run before the node sends anything. From then on it refuses every copy of
	// the directory from an earlier run.
	if err := marker.Write(election.HighWaterMark()); err != nil {
		return nil, err
	}
	l.traceStart()
	return election, nil
}

// newChain returns the replication core with the stored chain.
func newChain(cfg *Config, now core.Instant) (*replication.Chain, error) {
	store, genesis := cfg.Store, cfg.Genesis
	tip, hash := store.Tip()
	if tip == 0 {
		hash = genesis
	}
	committed := store.Committed()
	if committed.Height == 0 {
		committed.Hash = genesis
	}
	opt := replication.Options{
		ID: cfg.ID, Reader: storeReader{store}, Synced: core.Term(store.Synced()),
		Tip: replication.Ref{Height: tip, Hash: hash}, Nacked: core.Term(store.Nacked()),
		Commit: replication.CommitRecord{
			Ref: replication.Ref{Height: committed.Height, Hash: committed.Hash}, CTerm: core.Term(committed.CTerm),
			From: committed.From,
		},
		MinElection: cfg.MinElection, MaxInflight: cfg.MaxInflight, CodeAfter: cfg.Executor.CodeAfter, Now: now,
	}
	// The disk has lost blocks that this node has acknowledged. Its votes must still report them, because a leader may
	// have counted them in a commit (R25).
	if lost := store.MissingTail(); lost != nil {
		opt.PromisedPosition = &replication.Position{
			SyncedTerm: core.Term(lost.SyncedTerm),
			Tip:        replication.Ref{Height: lost.Height, Hash: lost.Tip},
		}
		opt.BlocksAboveTip = lost.BlocksAboveTip
	}
	c, err := replication.New(opt)
	if err != nil {
		return nil, fmt.Errorf("chain: %w", err)
	}
	return c, nil
}

// neverJoined reports whether the data directory has no part in a cluster: it has neither a configuration nor a promise
// to form one. If the marker exists nevertheless, the directory was emptied, or is a copy from before the bootstrap.
func neverJoined(store *blockstore.Store) bool {
	raw := store.Election()
	if raw == nil {
		return true
	}
	hs, err := driver.DecodeState(raw)
	return err == nil && hs.Cfg.Version.Ver == 0 && hs.Promise == (core.ClusterID{})
}

// storeReader implements [replication.Reader] with the store.
type storeReader struct{ s *blockstore.Store }

func (r storeReader) HashAt(h block.Height) (block.Hash, bool) {
	hash, err := r.s.HashAt(h)
	return hash, err == nil
}

// ElectionStore stores the election's hard state through the same queue of writes as the blocks. When a vote is
// durable, all earlier blocks are therefore durable too, and the vote reports them (R1).
type ElectionStore struct{ Store *blockstore.Store }

// Load implements [driver.Store].
func (e ElectionStore) Load() ([]byte, error) { return e.Store.Election(), nil }

// Save implements [driver.Store].
func (e ElectionStore) Save(state []byte, done func(error)) {
	e.Store.Enqueue(blockstore.Batch{Election: state}, done)
}
