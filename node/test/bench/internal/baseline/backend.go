package baseline

import (
	"context"
	"sync"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
)

// ledgerNode is a [Node], a [Comet] or a [Postgres].
type ledgerNode interface {
	server.StatusReporter
	server.Submitter
	server.AccountReader
}

// ledgerBackend returns the areas of the API that the benchmark uses.
func ledgerBackend(n ledgerNode) server.Backend {
	return server.Backend{StatusReporter: n, Submitter: n, AccountReader: n}
}

// submitter is a [Node] or a [Comet]. The server has already verified the transactions that it receives.
type submitter interface {
	submit(ctx context.Context, tx *statemachine.Tx) (api.Receipt, error)
}

// submitEach submits all transactions concurrently. It does not preserve their order, so they must come from different
// accounts.
func submitEach(ctx context.Context, s submitter, txs []statemachine.ParseResult, wait api.Wait) []api.Outcome {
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
