package server

import (
	"context"
	"io"
	"net/url"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/adminapi"
)

// Backend is the part of a node that the API uses. All methods are called concurrently. If a returned error wraps an
// [*api.Error], that error is sent to the client. Any other error is logged, and the client sees only a generic
// internal error.
type Backend interface {
	// SubmitParsed forwards up to [api.MaxBatchSize] transactions to the leader, in order, and returns an outcome for
	// each. txs is the output of the [Parser], including any transactions that failed to parse: the backend decides how
	// to respond to those. With [api.WaitFinal], it returns once every transaction is final or rejected, even across
	// leader changes, or when ctx is done. With [api.WaitAccepted], it validates the transactions, waits for a leader
	// and starts forwarding them, which gives no durability guarantee.
	//
	// An [*api.Error] with [api.CodeNoLeader] or [api.CodeOverloaded] means that the transaction was never proposed.
	// Any error that is not an [*api.Error] means that the outcome is unknown.
	SubmitParsed(ctx context.Context, txs []chain.ParseResult, wait api.Wait) []api.Outcome
	// Receipt returns the receipt of a final transaction, or false if this node has none.
	Receipt(ctx context.Context, hash block.Hash) (api.Receipt, bool, error)
	// Final returns the final block at height h. Height 0 is the genesis block, which is unsigned. It returns
	// [apierror.ErrNotFound] if the block has been pruned or h is above the latest final height.
	Final(ctx context.Context, h block.Height) (block.Final, error)
	// Signers returns the processor keys that have signed the chain's final blocks.
	Signers() block.Signers
	// Latest returns this node's latest final height.
	Latest(ctx context.Context) block.Height
	// ReadIndex returns a height that covers every block that was final on any node before the call. It returns
	// [apierror.NoLeader] if it cannot obtain such a height.
	ReadIndex(ctx context.Context) (block.Height, error)
	// ConsistentState waits until this node has every block that was final on any node before the call, and returns
	// the state after those blocks. It returns [apierror.NoLeader] if the node cannot catch up in time.
	ConsistentState(ctx context.Context) (*chain.State, error)
	// CheckFork returns the error that Final and Receipt return while this node knows that its blocks may not be on the
	// cluster's chain, and nil otherwise.
	CheckFork() error
	// Account returns an account. An account that does not exist has nonce 0 and no balances. The result's PublicKey
	// may be left empty. The read is linearizable unless local is true, and fails with [apierror.NoLeader] if a
	// linearizable read is not currently possible.
	Account(ctx context.Context, pub [32]byte, local bool) (api.Account, error)
	// ProvenAccount is like Account, but includes a proof taken from the same state as the account.
	ProvenAccount(ctx context.Context, pub [32]byte, local bool) (api.Account, error)
	// StateEntry returns one state entry, with the same consistency as Account, and includes a proof if proof is true.
	// key is 1 to [merkle.MaxKeyBytes] bytes long.
	StateEntry(ctx context.Context, key []byte, local, proof bool) (api.StateEntry, error)
	// Events returns the events that the application emitted in a final block, or nil if there are none. It returns
	// [apierror.NotFound] if no member still stores them.
	Events(ctx context.Context, h block.Height) (*block.Events, error)
	// QueryAt runs an application query. It returns the JSON result and the height of the state that was read. If the
	// query is rejected, an [*api.Error] gives the reason.
	QueryAt(ctx context.Context, path string, args url.Values, at api.ReadAt) ([]byte, block.Height, error)
	// Maps lists the application's maps and queries. MapPage returns up to limit entries of a map, and MapEntry returns
	// the entry for a key in JSON form. An [*api.Error] reports an unknown map, or an invalid cursor or key.
	Maps(ctx context.Context, at api.ReadAt) (api.Maps, error)
	MapPage(ctx context.Context, name, cursor string, limit int, at api.ReadAt) (api.MapPage, error)
	MapEntry(ctx context.Context, name, key string, proof bool, at api.ReadAt) (api.MapEntry, error)
	// DryRun executes a transaction, which may be unsigned, against an up-to-date (linearizable) state and discards
	// the changes. If the request is rejected, an [*api.Error] gives the reason.
	DryRun(ctx context.Context, tx *block.Tx) (api.DryRun, error)
	// Describe returns the application's message, event and query types for the chain's current code version.
	Describe() chain.Description
	// Status returns the node's status. It is cheap and never waits for other nodes.
	Status() api.Status
	// Cluster returns the node's view of all members. It is cheap and never waits for other nodes.
	Cluster() api.Cluster
	// WatchCluster sends the node's view of all members several times a second. A slow receiver gets only the latest
	// view. The channel is closed when ctx is done or the node stops.
	WatchCluster(ctx context.Context) <-chan *api.Cluster
	// Leaders returns the history of leaders since the node started.
	Leaders() api.Leaders
	// UpgradeStatus returns the chain's code versions and the pending upgrade proposal, if any. It may contact the
	// voters to find out whether they are ready.
	UpgradeStatus(ctx context.Context) (api.Upgrade, error)
	// Ready returns nil if the node is caught up and in contact with a leader. Otherwise it returns an error that
	// explains why not. The error message is shown to clients.
	Ready() error
	// HoldsLease reports whether this node is the leader and holds a valid lease. A leader whose lease has just
	// expired sends a heartbeat and waits briefly for a majority to respond.
	HoldsLease(ctx context.Context) bool
	// Subscribe returns a channel of future events. The node never blocks on the subscriber: it closes the channel if
	// the subscriber falls behind, and also when ctx is done or the node stops. By the time a block event is sent,
	// Latest returns at least that block's height.
	Subscribe(ctx context.Context) <-chan api.Event
	// Gatherer returns the node's metrics.
	Gatherer() prometheus.Gatherer
}

// AdminBackend is the part of a node that the admin socket uses. All methods are called concurrently.
type AdminBackend interface {
	// Status is the same as [Backend.Status].
	Status() api.Status
	// LeaderTransfer transfers leadership to the given voter, or to the most suitable voter if to is empty. It may be
	// called on any node, and returns once another node has become leader. If the request is rejected, an [*api.Error]
	// gives the reason.
	LeaderTransfer(ctx context.Context, to string) error
	// MemberChange changes the membership. It may be called on any node, and returns once a majority has stored the
	// change. The operation is [adminapi.MemberAdd], [adminapi.MemberReplace], [adminapi.MemberRemove],
	// [adminapi.MemberPromote] or [adminapi.MemberLeave]. Repeating a change that is already in effect succeeds. A
	// leader transfers leadership before it leaves. If the request is rejected, an [*api.Error] gives the reason.
	MemberChange(ctx context.Context, req adminapi.MemberRequest) error
	// UpgradeStatus is the same as [Backend.UpgradeStatus].
	UpgradeStatus(ctx context.Context) (api.Upgrade, error)
	// ProposeUpgrade proposes a code version. The chain switches to it once all voters support it or, with force, once
	// a majority does. CancelUpgrade withdraws the proposal. Both may be called on any node, and return once the
	// proposal or cancellation is final. If the request is rejected, an [*api.Error] gives the reason.
	ProposeUpgrade(ctx context.Context, version string, force bool) error
	CancelUpgrade(ctx context.Context) error
	// UpgradeWarnings describes the risky changes between the chain's current version and another version.
	UpgradeWarnings(version string) []string
	// RehearseUpgrade re-executes the most recent blocks with another code version, and reports how the results
	// differ. If the rehearsal is not possible, an [*api.Error] gives the reason.
	RehearseUpgrade(ctx context.Context, req adminapi.RehearsalRequest) (adminapi.Rehearsal, error)
	// ImportHistory reads a history file (see [Backups.ExportHistory]), and adds the blocks and events that precede the
	// oldest block that the node serves.
	ImportHistory(ctx context.Context, r io.Reader) (adminapi.ImportedHistory, error)
	// Signers is the same as [Backend.Signers].
	Signers() block.Signers
	// PrepareRotation generates a new processor key and returns its grant. If forRoot is true, the grant is left
	// unsigned for the root keys to sign.
	//
	// RotateProcessor switches to the key in grant g, and returns once that key has signed a final block. It requires
	// all voters or, with force, a majority. If a request is rejected, an [*api.Error] gives the reason.
	PrepareRotation(forRoot bool) (adminapi.RotationRequest, error)
	RotateProcessor(ctx context.Context, g block.Grant, force bool) error
	// Reload re-reads the node's config and applies the changes that do not require a restart. If it fails, nothing is
	// applied, and an [*api.Error] gives the reason.
	Reload(ctx context.Context) (adminapi.ReloadResult, error)
	// Export writes an archive of final blocks (see package archive), and includes the state if state is true. If from
	// is 0, the archive starts at the oldest stored block; if to is 0, it ends at the latest final block. An
	// [*api.Error] is returned only before anything has been written. Any later error leaves the archive incomplete.
	Export(ctx context.Context, w io.Writer, from, to block.Height, state bool) error
}
