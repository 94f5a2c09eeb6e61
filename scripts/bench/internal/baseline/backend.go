package baseline

import (
	"context"
	"errors"
	"net/url"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/apierror"
)

var errUnsupported = errors.New("the peer does not support this request")

// backend stubs out the methods of server.Backend that require blocks, which the peer systems do not have.
type backend struct {
	id  string
	reg *prometheus.Registry
}

// Receipt implements server.Backend. The peer has no index of transactions.
func (b backend) Receipt(context.Context, block.Hash) (api.Receipt, bool, error) {
	return api.Receipt{}, false, nil
}

// Final implements server.Backend. The peer has no blocks.
func (b backend) Final(context.Context, block.Height) (block.Final, error) {
	return block.Final{}, apierror.ErrNotFound
}

// Signers implements server.Backend.
func (b backend) Signers() block.Signers { return block.Signers{} }

// ReadIndex implements server.Backend. It is needed only to read an application's events.
func (b backend) ReadIndex(context.Context) (block.Height, error) { return 0, apierror.NoLeader(0) }

// ConsistentState implements server.Backend. The peer has no blocks to catch up with.
func (b backend) ConsistentState(context.Context) (*chain.State, error) {
	return nil, apierror.NoLeader(0)
}

// CheckFork implements server.Backend.
func (b backend) CheckFork() error { return nil }

// ProvenAccount implements server.Backend. The peer's ledger is not a Merkle tree and has no proofs.
func (b backend) ProvenAccount(context.Context, [32]byte, bool) (api.Account, error) {
	return api.Account{}, &api.Error{Status: 422, Code: api.CodeRejected, Message: "this ledger has no proofs"}
}

// StateEntry implements server.Backend. The peer's ledger has only accounts.
func (b backend) StateEntry(context.Context, []byte, bool, bool) (api.StateEntry, error) {
	return api.StateEntry{}, &api.Error{Status: 422, Code: api.CodeRejected, Message: "this ledger has only accounts"}
}

// Events implements server.Backend. The peer has no applications.
func (b backend) Events(context.Context, block.Height) (*block.Events, error) { return nil, nil }

// QueryAt implements server.Backend. The peer has no applications.
func (b backend) QueryAt(context.Context, string, url.Values, api.ReadAt) ([]byte, block.Height, error) {
	return nil, 0, apierror.NotFound("this ledger does not support queries")
}

// Maps implements server.Backend. The peer has no applications.
func (b backend) Maps(context.Context, api.ReadAt) (api.Maps, error) { return api.Maps{}, nil }

// MapPage implements server.Backend.
func (b backend) MapPage(context.Context, string, string, int, api.ReadAt) (api.MapPage, error) {
	return api.MapPage{}, apierror.NotFound("this ledger has no maps")
}

// MapEntry implements server.Backend.
func (b backend) MapEntry(context.Context, string, string, bool, api.ReadAt) (api.MapEntry, error) {
	return api.MapEntry{}, apierror.NotFound("this ledger has no maps")
}

// DryRun implements server.Backend.
func (b backend) DryRun(context.Context, *block.Tx) (api.DryRun, error) {
	return api.DryRun{}, apierror.NotFound("this ledger has no dry runs")
}

// Describe implements server.Backend.
func (b backend) Describe() chain.Description { return chain.Describe(chain.Ledger{}) }

// Subscribe implements server.Backend. The peer has no events.
func (b backend) Subscribe(ctx context.Context) <-chan api.Event {
	c := make(chan api.Event)
	context.AfterFunc(ctx, func() { close(c) })
	return c
}

// Cluster implements server.Backend. The peer reports only its own ID.
func (b backend) Cluster() api.Cluster { return api.Cluster{Node: b.id} }

// WatchCluster implements server.Backend. The peer sends no updates.
func (b backend) WatchCluster(ctx context.Context) <-chan *api.Cluster {
	c := make(chan *api.Cluster)
	context.AfterFunc(ctx, func() { close(c) })
	return c
}

// Leaders implements server.Backend. The peer does not record former leaders.
func (b backend) Leaders() api.Leaders { return api.Leaders{Node: b.id} }

// UpgradeStatus implements server.Backend.
func (b backend) UpgradeStatus(context.Context) (api.Upgrade, error) {
	return api.Upgrade{}, errUnsupported
}

// Gatherer implements server.Backend.
func (b backend) Gatherer() prometheus.Gatherer { return b.reg }

// submitter is a [Node] or a [Comet]. The server has already verified the transactions that it receives.
type submitter interface {
	submit(ctx context.Context, tx *chain.Tx) (api.Receipt, error)
}

// submitEach submits all transactions concurrently. It does not preserve their order, so they must come from different
// accounts.
func submitEach(ctx context.Context, s submitter, txs []chain.ParseResult, wait api.Wait) []api.Outcome {
	out := make([]api.Outcome, len(txs))
	var wg sync.WaitGroup
	for i, p := range txs {
		tx := p.Tx
		one := func() { out[i].Receipt, out[i].Err = s.submit(ctx, tx) }
		switch {
		case p.Fault != nil:
			out[i].Err = apierror.Malformed(p.Fault.Error())
		case wait == api.WaitAccepted:
			out[i].Receipt.Hash = p.Raw.Hash()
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
