package replica

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/submit"
)

// Submit sends a transaction to the processors, and returns when its block is on this node, see [Replica.SubmitAll].
func (r *Replica) Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error) {
	got := r.SubmitAll(ctx, []*block.Tx{tx}, api.WaitFinal)[0]
	return got.Receipt, got.Err
}

// SubmitAll parses transactions that come from this process, and passes them to [Replica.SubmitParsed].
func (r *Replica) SubmitAll(ctx context.Context, txs []*block.Tx, wait api.Wait) []api.Outcome {
	return r.SubmitParsed(ctx, r.base.Executor.ParseRequest(txs), wait)
}

// SubmitParsed implements server.Backend. It refuses the transactions that no processor would accept, and sends the
// others to the processors. It tries other processors while some do not answer. Each gives the same answer, since the
// nonce lets a transaction take effect only once.
//
// Different clients never share a request to a processor: a gap in the nonces of one would delay them all.
func (r *Replica) SubmitParsed(ctx context.Context, txs []chain.Parsed, wait api.Wait) []api.Outcome {
	out := make([]api.Outcome, len(txs))
	if other := execution.AskOtherNode(r.base.Executor, r.base.Final.State()); other != nil { // PROTOCOL U12
		for i, p := range txs {
			if receipt, found, err := r.Receipt(ctx, p.Raw.Hash()); err == nil && found {
				out[i].Receipt = receipt
			} else {
				out[i].Err = other
			}
		}
		return out
	}
	var valid []*block.Tx
	var places []*api.Outcome
	for i, p := range txs {
		if p.Fault != nil {
			out[i].Err = submit.ClientError(p.Fault)
			continue
		}
		valid = append(valid, p.Raw)
		places = append(places, &out[i])
	}
	if wait == api.WaitAccepted && len(valid) > 0 && !r.upstream.awaitLeader(ctx) {
		for _, o := range places {
			o.Err = api.NoLeader(0)
		}
		return out
	}
	for i, got := range r.upstream.txs.SubmitAll(ctx, valid, wait) {
		switch o := places[i]; {
		case got.Err != nil:
			o.Err = submitError(got.Err)
		case wait == api.WaitAccepted:
			*o = got
		default:
			o.Receipt, o.Err = r.confirm(ctx, got.Receipt)
		}
	}
	return out
}

// confirm returns the receipt of a transaction that a processor has answered as final, as soon as its signed block is
// on this node.
func (r *Replica) confirm(ctx context.Context, got api.Receipt) (api.Receipt, error) {
	r.follower.want(got.Height)
	if _, err := r.base.Final.AwaitExecuted(ctx, r.base.Executor, got.Height); err != nil {
		return api.Receipt{}, api.UnknownOutcome()
	}
	own, found, err := r.Receipt(ctx, got.Hash)
	if err != nil || !found || own.Height != got.Height || own.Index != got.Index || own.BlockHash != got.BlockHash {
		r.log.Warn().Err(err).Stringer("tx", got.Hash).Uint64("height", uint64(got.Height)).Bool("found", found).
			Msg("the answer of a processor could not be verified")
		return api.Receipt{}, api.UnknownOutcome()
	}
	return own, nil
}

// submitError returns what a client is answered for an error of the processors. A rejection counts only if no other
// processor may still have the transaction: a 4xx answer promises that the transaction enters no block.
func submitError(err error) error {
	answer, answered := errors.AsType[*client.APIError](err)
	switch {
	case errors.Is(err, client.ErrUnknownOutcome), errors.Is(err, client.ErrEarlierAttempt):
		return api.UnknownOutcome()
	case errors.Is(err, client.ErrUnavailable):
		if answered && (answer.Code == api.CodeOverloaded || answer.Code == api.CodeNoSpace) {
			return answer
		}
		return api.NoLeader(0)
	case client.RefusesToken(err): // the client's own token is not the reason
		refused := api.NoLeader(0)
		refused.Message = "the processors refuse the token of this replica: " + answer.Message
		return refused
	case answered:
		return answer
	case errors.Is(err, client.ErrBadMessage):
		return api.Malformed("the payload is not UTF-8")
	}
	return err
}
