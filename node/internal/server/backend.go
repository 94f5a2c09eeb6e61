package server

import (
	"context"
	"io"
	"net/url"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// Backend is the part of a node that the API uses. All methods are called concurrently. An [*api.Error] in the error
// chain is sent to the client; any other error is logged and hidden.
type Backend interface {
	// SubmitParsed forwards up to [api.MaxList] transactions to the leader, in their order, and returns an outcome for
	// each. They are results of the [Parser], and include those with a fault: the backend chooses their answer. With
	// [api.WaitFinal] it returns when all are final or rejected, also after leader changes, or when ctx ends. With
	// [api.WaitAccepted] it checks them, waits for a leader and starts to forward them, which promises nothing durable.
	//
	// An [*api.Error] with [api.CodeNoLeader] or [api.CodeOverloaded] means that the transaction was never proposed.
	// Any error that is no *Error means that the outcome is unknown.
	SubmitParsed(ctx context.Context, txs []chain.Parsed, wait api.Wait) []api.Outcome
	// Receipt returns the receipt of a final transaction, or false if this node has none.
	Receipt(ctx context.Context, hash block.Hash) (api.Receipt, bool, error)
	// Final returns the final block of height h. Height 0 is genesis, which is unsigned. It returns [api.ErrNotFound]
	// for pruned blocks and above the newest final block.
	Final(ctx context.Context, h block.Height) (block.Final, error)
	// Signers returns the processor keys of all final blocks.
	Signers() block.Signers
	// Latest returns the newest final height of this node.
	Latest(ctx context.Context) block.Height
	// ReadIndex returns a height that includes everything that was final on any node before the call, or
	// [api.NoLeader].
	ReadIndex(ctx context.Context) (block.Height, error)
	// ConsistentState waits until this node has every block that was final on any node before the call, and returns
	// the state after those blocks. It returns [api.NoLeader] if the node cannot catch up in time.
	ConsistentState(ctx context.Context) (*chain.State, error)
	// CheckFork returns the error that Final and Receipt return while this node knows that its blocks may not be on the
	// cluster's chain, and nil otherwise.
	CheckFork() error
	// Account returns an account, or nonce 0 without balances if the account does not exist. PublicKey may be empty.
	// The read is linearizable unless local is true; it returns [api.NoLeader] if that is impossible now.
	Account(ctx context.Context, pub [32]byte, local bool) (api.Account, error)
	// ProvenAccount is Account with a proof of the same state.
	ProvenAccount(ctx context.Context, pub [32]byte, local bool) (api.Account, error)
	// StateEntry returns one entry of the state, like Account, and with a proof if proof is true. key has 1 to
	// [merkle.MaxKeyBytes] bytes.
	StateEntry(ctx context.Context, key []byte, local, proof bool) (api.StateEntry, error)
	// Events returns the events that the application emitted in a final block, nil if there are none. It
	// returns [api.NotFound] if no member has them.
	Events(ctx context.Context, h block.Height) (*block.Events, error)
	// QueryAt returns the JSON with which the application answers a query, and the height of the state that it has
	// read. An [*api.Error] names the reason of a refusal.
	QueryAt(ctx context.Context, path string, args url.Values, at api.ReadAt) ([]byte, block.Height, error)
	// DryRun executes a transaction, which may be unsigned, on the state of a linearizable read, and keeps nothing. An
	// [*api.Error] names the reason of a refusal.
	DryRun(ctx context.Context, tx *block.Tx) (api.DryRun, error)
	// Describe returns the types of the application in the chain's present version.
	Describe() chain.Description
	// Status returns the node's status. It is cheap and never waits for other nodes.
	Status() api.Status
	// Cluster returns the node's view of all members. It is cheap and never waits for other nodes.
	Cluster() api.Cluster
	// WatchCluster sends the node's view of all members several times a second. A slow reader gets only the newest one.
	// The channel is closed when ctx ends or the node stops.
	WatchCluster(ctx context.Context) <-chan *api.Cluster
	// Leaders returns the history of leaders since the node started.
	Leaders() api.Leaders
	// UpgradeStatus returns the code versions of the chain and the open proposal. It may ask the voters whether they
	// are ready.
	UpgradeStatus(ctx context.Context) (api.Upgrade, error)
	// Ready returns nil if the node is caught up and in contact with a leader. Otherwise the error names the reason,
	// and is shown to clients.
	Ready() error
	// HoldsLease reports whether this node leads under a valid lease. A leader whose lease has just ended sends a
	// heartbeat and briefly waits for a majority to answer.
	HoldsLease(ctx context.Context) bool
	// Subscribe returns the events from now on. The node never waits for the reader: it closes the channel when the
	// reader falls behind, when ctx ends or when the node stops. When a block event is sent, Latest is at least its
	// height.
	Subscribe(ctx context.Context) <-chan api.Event
	// Gatherer returns the node's metrics.
	Gatherer() prometheus.Gatherer
}

// AdminBackend is the part of a node that the admin socket uses. All methods are called concurrently.
type AdminBackend interface {
	// Status is the same as [Backend.Status].
	Status() api.Status
	// LeaderTransfer transfers leadership to the voter to, or to the best voter if to is empty. It may be called on any
	// node, and returns when another node leads. An [*api.Error] names the reason of a refusal.
	LeaderTransfer(ctx context.Context, to string) error
	// MemberChange changes the membership. It may be called on any node, and returns when a majority has the change.
	// The operation is [api.MemberAdd], [api.MemberReplace], [api.MemberRemove], [api.MemberPromote] or
	// [api.MemberLeave]. A change that is already in effect is no error. A leader transfers leadership before it
	// leaves. An [*api.Error] names the reason of a refusal.
	MemberChange(ctx context.Context, req api.MemberRequest) error
	// UpgradeStatus is the same as [Backend.UpgradeStatus].
	UpgradeStatus(ctx context.Context) (api.Upgrade, error)
	// ProposeUpgrade proposes a code version. The chain switches when all voters have it, or with force when a majority
	// has it. CancelUpgrade removes the proposal. Both may be called on any node, and return when that is final. An
	// [*api.Error] names the reason of a refusal.
	ProposeUpgrade(ctx context.Context, version string, force bool) error
	CancelUpgrade(ctx context.Context) error
	// UpgradeWarnings describes the risky changes between the chain's current version and another version.
	UpgradeWarnings(version string) []string
	// RehearseUpgrade executes the newest blocks with another code version, and returns how the result differs. An
	// [*api.Error] names the reason if that is not possible.
	RehearseUpgrade(ctx context.Context, req api.RehearsalRequest) (api.Rehearsal, error)
	// Signers is the same as [Backend.Signers].
	Signers() block.Signers
	// PrepareRotation makes a new processor key, and returns its grant: unsigned if it is for the root keys.
	// RotateProcessor returns when the key of a grant has signed a final block. It needs all voters, or with force a
	// majority. An [*api.Error] names the reason of a refusal.
	PrepareRotation(forRoot bool) (api.RotationRequest, error)
	RotateProcessor(ctx context.Context, g block.Grant, force bool) error
	// Reload reads the node's config again and applies the changes that need no restart. After an error nothing has
	// changed; an [*api.Error] names the reason.
	Reload(ctx context.Context) (api.Reloaded, error)
	// Export writes an archive of final blocks (see package archive), with the state if state is true. From 0 means the
	// first stored block, to 0 the newest final one. It returns an [*api.Error] only before it writes anything. After a
	// later error the archive is incomplete.
	Export(ctx context.Context, w io.Writer, from, to block.Height, state bool) error
}
