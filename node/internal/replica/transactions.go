package replica

import (
	"context"
	"errors"
	"sync"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/submit"
)

// forwarder passes transactions on to the processors, and verifies their responses against the replica's own blocks.
type forwarder struct {
	fullNode *fullnode.Node
	upstream *upstream
	fork     *forkDetector
	follower *follower
	log      zerolog.Logger
}

// SubmitParsed implements server.Submitter. It refuses transactions that are unreadable or not signed for this chain,
// and forwards the rest. If a processor does not respond, it tries another. That is safe, and gives the same result,
// because the nonce lets a transaction take effect only once.
//
// Transactions from different clients are never batched into one request, because a gap in one client's nonces would
// delay them all.
func (f *forwarder) SubmitParsed(ctx context.Context, txs []statemachine.ParseResult, wait api.Wait) []api.Outcome {
	out := make([]api.Outcome, len(txs))
	compare := sync.OnceValue(func() agreement { return f.fork.compareChains(ctx) })
	// This binary cannot execute new blocks, so return existing receipts and send the client to another node for the
	// rest (internals/execution.md U12).
	if other := execution.CheckCanExecute(f.fullNode.Executor, f.fullNode.Final.State()); other != nil {
		for i, p := range txs {
			out[i].Err = other
			if receipt, err := f.confirmedReceipt(ctx, p.Raw, compare); err == nil {
				out[i] = api.Outcome{Receipt: receipt}
			}
		}
		return out
	}
	var valid []*block.Tx
	var parsed []*statemachine.Tx
	var places []*api.Outcome
	for i, p := range txs {
		// Invalid messages are forwarded, because the nonce is checked first (internals/transactions.md T4).
		if p.Tx == nil {
			out[i].Err = submit.ClientError(p.Fault)
			submit.LogRejection(&f.log, p.Raw, out[i].Err)
			continue
		}
		// While a member is down, the processors would wait for it in case it has the receipt.
		if f.storesPrunedReceipt(p.Raw) {
			if receipt, err := f.confirmedReceipt(ctx, p.Raw, compare); err == nil {
				out[i].Receipt = receipt
				continue
			}
		}
		valid = append(valid, p.Raw)
		parsed = append(parsed, p.Tx)
		places = append(places, &out[i])
	}
	if wait == api.WaitAccepted && len(valid) > 0 && !f.upstream.awaitLeader(ctx) {
		for _, o := range places {
			o.Err = apierror.NoLeader(0)
		}
		return out
	}
	for i, got := range f.upstream.txs.SubmitAll(ctx, valid, wait) {
		switch o := places[i]; {
		case client.IsCode(got.Err, api.CodeKeyUsed):
			resp, _ := errors.AsType[*client.APIError](got.Err)
			o.Err = f.verifyKeyUsed(ctx, parsed[i], resp.Record)
			submit.LogRejection(&f.log, valid[i], o.Err)
		case got.Err != nil:
			if client.IsAuthError(got.Err) {
				f.upstream.submitDenied.Store(true)
			}
			o.Err = submitError(got.Err)
			if client.IsCode(o.Err, api.CodeReceiptGone) { // this replica may keep blocks for longer
				o.Receipt, o.Err = f.confirmedReceipt(ctx, valid[i], compare)
			}
			submit.LogRejection(&f.log, valid[i], o.Err)
		case wait == api.WaitAccepted:
			*o = got
		default:
			o.Receipt, o.Err = f.verifyReceipt(ctx, got.Receipt)
		}
	}
	return out
}

// storesPrunedReceipt reports whether this replica stores a receipt for tx that a processor has pruned.
func (f *forwarder) storesPrunedReceipt(tx *block.Tx) bool {
	prunedBelow := f.upstream.view().prunedBelow
	if prunedBelow <= max(f.fullNode.Store.Base(), 1) {
		return false
	}
	receipt, stored, err := f.fullNode.Final.Receipt(tx.Hash())
	return err == nil && stored && receipt.Height < prunedBelow
}

// confirmedReceipt returns the receipt that this replica stores for tx, if compare confirms that the replica is on the
// processors' chain. It returns [apierror.ReceiptGone] if there is no such receipt or if a recovery may have undone it,
// and [apierror.UnknownOutcome] if a retry may succeed.
func (f *forwarder) confirmedReceipt(ctx context.Context, tx *block.Tx, compare func() agreement) (api.Receipt, error) {
	if _, stored, err := f.fullNode.Final.Receipt(tx.Hash()); err == nil && !stored {
		return api.Receipt{}, apierror.ReceiptGone()
	}
	switch compare() {
	case agreementForked:
		return api.Receipt{}, apierror.ReceiptGone()
	case agreementConfirmed:
		if receipt, found, err := f.fullNode.Backend.Receipt(ctx, tx.Hash()); err == nil && found {
			return receipt, nil
		}
	case agreementUnknown, agreementLikely:
	}
	return api.Receipt{}, apierror.UnknownOutcome()
}

// verifyReceipt verifies a receipt from a processor. It waits until this node has the signed block, and returns the
// local receipt if the two match.
func (f *forwarder) verifyReceipt(ctx context.Context, got api.Receipt) (api.Receipt, error) {
	f.follower.raiseTargetHeight(got.Height)
	if _, err := f.fullNode.Final.AwaitExecuted(ctx, f.fullNode.Executor, got.Height); err != nil {
		return api.Receipt{}, apierror.UnknownOutcome()
	}
	local, found, err := f.fullNode.Backend.Receipt(ctx, got.Hash)
	if err != nil || !found || local.Height != got.Height || local.Index != got.Index ||
		local.BlockHash != got.BlockHash {
		f.log.Warn().Err(err).Stringer("tx", got.Hash).Uint64("height", uint64(got.Height)).Bool("found", found).
			Msg("failed to verify receipt from processor")
		return api.Receipt{}, apierror.UnknownOutcome()
	}
	return local, nil
}

// verifyKeyUsed verifies a processor's key_used response to tx, which reports a payment just as a receipt does. It
// waits until this node has the record's block, and returns key_used if its own state contains the same record.
// Otherwise it returns [apierror.UnknownOutcome] (internals/transactions.md T8).
//
// Unlike other rejections, a verified key_used holds even if another processor still has a copy of tx, because that
// copy cannot execute either.
func (f *forwarder) verifyKeyUsed(ctx context.Context, tx *statemachine.Tx, got *api.KeyRecord) error {
	if got == nil || tx.IdempotencyKey() == "" || got.Hash == tx.Hash() {
		f.log.Warn().Stringer("tx", tx.Hash()).Msg("processor returned a key_used error that cannot be true")
		return apierror.UnknownOutcome()
	}
	f.follower.raiseTargetHeight(got.Height)
	st, err := f.fullNode.Final.AwaitExecuted(ctx, f.fullNode.Executor, got.Height)
	if err != nil || f.fork.CheckFork() != nil {
		return apierror.UnknownOutcome()
	}
	local, err := st.CheckKey(tx)
	if err != nil || local == nil || *local.Record != *got {
		f.log.Warn().Err(err).Stringer("tx", tx.Hash()).Uint64("height", uint64(got.Height)).
			Bool("found", local != nil).Msg("failed to verify idempotency key record from processor")
		return apierror.UnknownOutcome()
	}
	return submit.ClientError(local)
}

// submitError converts an error from the processors into the API error for the client. A rejection is passed on only
// if no other processor may still hold the transaction, because a 4xx response promises that the transaction will not
// be included in a block.
func submitError(err error) error {
	resp, responded := errors.AsType[*client.APIError](err)
	switch {
	case errors.Is(err, client.ErrUnknownOutcome), errors.Is(err, client.ErrEarlierAttempt):
		return apierror.UnknownOutcome()
	case errors.Is(err, client.ErrUnavailable):
		if responded && (resp.Code == api.CodeOverloaded || resp.Code == api.CodeNoSpace) {
			return resp
		}
		return apierror.NoLeader(0)
	case client.IsAuthError(err): // the replica's token was refused, so do not blame the client's token
		refused := apierror.NoLeader(0)
		refused.Message = "the processors refuse this replica's token: " + resp.Message
		return refused
	case responded:
		return resp
	case errors.Is(err, client.ErrBadMessage):
		return apierror.Malformed("the payload is not UTF-8")
	}
	return err
}
