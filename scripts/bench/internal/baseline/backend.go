package baseline

import (
	"context"
	"net/url"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
)

// backend implements the methods of api.Backend that need blocks. The peers have none.
type backend struct {
	id  string
	reg *prometheus.Registry
}

// Receipt implements api.Backend. The peer has no index of transactions.
func (b backend) Receipt(context.Context, block.Hash) (wire.Receipt, bool, error) {
	return wire.Receipt{}, false, nil
}

// Final implements api.Backend. The peer has no blocks.
func (b backend) Final(context.Context, block.Height) (block.Final, error) {
	return block.Final{}, wire.ErrNotFound
}

// Signers implements api.Backend.
func (b backend) Signers() block.Signers { return block.Signers{} }

// ReadIndex implements api.Backend. Only readers of the events of an application need it.
func (b backend) ReadIndex(context.Context) (block.Height, error) { return 0, wire.NoLeader(0) }

// ProvenAccount implements api.Backend. The peer's ledger is not a Merkle tree and has no proofs.
func (b backend) ProvenAccount(context.Context, [32]byte, bool) (wire.Account, error) {
	return wire.Account{}, &wire.Error{Status: 422, Code: wire.CodeRejected, Message: "this ledger has no proofs"}
}

// StateEntry implements api.Backend. The peer's ledger has only accounts.
func (b backend) StateEntry(context.Context, []byte, bool, bool) (wire.StateEntry, error) {
	return wire.StateEntry{}, &wire.Error{Status: 422, Code: wire.CodeRejected, Message: "this ledger has only accounts"}
}

// Events implements api.Backend. The peer has no applications.
func (b backend) Events(context.Context, block.Height) (*block.Events, error) { return nil, nil }

// QueryAt implements api.Backend. The peer has no applications.
func (b backend) QueryAt(context.Context, string, url.Values, wire.ReadAt) ([]byte, block.Height, error) {
	return nil, 0, wire.NotFound("this ledger answers no queries")
}

// Replay implements api.Backend.
func (b backend) Replay(context.Context, block.Hash) (wire.Replay, error) {
	return wire.Replay{}, wire.NotFound("this ledger replays nothing")
}

// DryRun implements api.Backend.
func (b backend) DryRun(context.Context, *block.Tx) (wire.DryRun, error) {
	return wire.DryRun{}, wire.NotFound("this ledger has no dry runs")
}

// Describe implements api.Backend.
func (b backend) Describe() chain.Description { return chain.Describe(chain.Ledger{}) }

// Bridges implements api.Backend. The peer has no bridges.
func (b backend) Bridges(context.Context, bool) (wire.Bridges, error) { return wire.Bridges{}, nil }

func (b backend) BridgeCount(context.Context, string, bool) (wire.BridgeCount, error) {
	return wire.BridgeCount{}, nil
}

// Withdrawals implements api.Backend.
func (b backend) Withdrawals(context.Context, string, wire.WithdrawalQuery, bool) (wire.Withdrawals, error) {
	return wire.Withdrawals{}, wire.NotFound("this ledger has no bridges")
}

// Withdrawal implements api.Backend.
func (b backend) Withdrawal(context.Context, string, uint64, bool) (wire.Withdrawal, error) {
	return wire.Withdrawal{}, wire.NotFound("this ledger has no bridges")
}

// Subscribe implements api.Backend. The peer has no events.
func (b backend) Subscribe(ctx context.Context) <-chan wire.Event {
	c := make(chan wire.Event)
	context.AfterFunc(ctx, func() { close(c) })
	return c
}

// Cluster implements api.Backend. The peer reports only its own ID.
func (b backend) Cluster() wire.Cluster { return wire.Cluster{Node: b.id} }

// WatchCluster implements api.Backend. The peer sends no updates.
func (b backend) WatchCluster(ctx context.Context) <-chan *wire.Cluster {
	c := make(chan *wire.Cluster)
	context.AfterFunc(ctx, func() { close(c) })
	return c
}

// Leaders implements api.Backend. The peer does not record former leaders.
func (b backend) Leaders() wire.Leaders { return wire.Leaders{Node: b.id} }

// UpgradeStatus implements api.Backend.
func (b backend) UpgradeStatus(context.Context) (wire.Upgrade, error) {
	return wire.Upgrade{}, errNotOffered
}

// Gatherer implements api.Backend.
func (b backend) Gatherer() prometheus.Gatherer { return b.reg }

// submitter is a [Node] or an [Etcd].
type submitter interface {
	submit(ctx context.Context, tx *block.Tx) (wire.Receipt, error)
}

// submitEach submits all transactions at the same time. It does not keep their order, so they must be of different
// accounts.
func submitEach(ctx context.Context, s submitter, txs []*block.Tx, wait wire.Wait) []wire.Outcome {
	out := make([]wire.Outcome, len(txs))
	var wg sync.WaitGroup
	for i, tx := range txs {
		one := func() { out[i].Receipt, out[i].Err = s.submit(ctx, tx) }
		switch {
		case wait == wire.WaitAccepted:
			out[i].Receipt.Hash = tx.Hash()
			go func() { _, _ = s.submit(context.WithoutCancel(ctx), tx) }()
		case i == len(txs)-1:
			one()
		default:
			wg.Go(one)
		}
	}
	wg.Wait()
	return out
}
