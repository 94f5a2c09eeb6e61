package submit

import (
	"context"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// SubmitParsed is where a client's transactions enter a processor. It implements server.Submitter: it passes the
// transactions to [Tracker.track], and adds the events to the receipts.
func (t *Tracker) SubmitParsed(ctx context.Context, txs []statemachine.ParseResult, wait api.Wait) []api.Outcome {
	if err := t.cfg.Recovery.CheckRecovering(); err != nil {
		return slices.Repeat([]api.Outcome{{Err: err}}, len(txs))
	}
	out := t.track(ctx, txs, wait)
	if wait == api.WaitAccepted {
		return out
	}
	// the block that events and err belong to; 0 is safe as "none", because block 0 has no transactions
	var height block.Height
	var events *block.Events
	var err error
	for i := range out {
		if out[i].Err != nil {
			continue
		}
		r := &out[i].Receipt
		if r.Height != height {
			height = r.Height
			events, err = t.cfg.Reader.ReceiptEvents(ctx, height)
		}
		if err != nil {
			t.cfg.Logger.Debug().Err(err).Stringer("tx", r.Hash).Msg("failed to load the events for a receipt")
			// never return a receipt without its events; the client will retry
			out[i] = api.Outcome{Err: apierror.UnknownOutcome()}
			continue
		}
		r.Events = api.NewTxEvents(events, r.Index)
	}
	return out
}
