package replica

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/submit"
)

// check refuses a transaction that no processor would accept.
func (r *Replica) check(tx *block.Tx) error {
	if _, err := r.base.Executor.Parse(tx); err != nil {
		return submit.ClientError(err)
	}
	return nil
}

// SubmitAsync returns when a processor has accepted a transaction.
func (r *Replica) SubmitAsync(ctx context.Context, tx *block.Tx) (block.Hash, error) {
	if err := r.check(tx); err != nil {
		return block.Hash{}, err
	}
	if _, err := r.upstream.txs.SubmitAsync(ctx, tx); err != nil {
		return block.Hash{}, submitError(err)
	}
	return tx.Hash(), nil
}

// Submit sends a transaction to the processors, and returns when its block is on this node. It tries other
// processors while some do not answer. Each gives the same answer, since the nonce lets a transaction take effect only
// once.
func (r *Replica) Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error) {
	if err := r.check(tx); err != nil {
		return api.Receipt{}, err
	}
	got, err := r.upstream.txs.Submit(ctx, tx)
	if err != nil {
		return api.Receipt{}, submitError(err)
	}
	return r.confirm(ctx, got)
}

// confirm returns the receipt of a transaction that a processor has answered as final, as soon as its signed block is
// on this node.
func (r *Replica) confirm(ctx context.Context, got api.Receipt) (api.Receipt, error) {
	r.follower.want(got.Height)
	if _, err := r.base.Final.Wait(ctx, got.Height); err != nil {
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
		if answered && (answer.Code == wire.CodeOverloaded || answer.Code == wire.CodeNoSpace) {
			return answer
		}
		return api.NoLeader(0)
	case answered:
		return answer
	case errors.Is(err, client.ErrBadMessage):
		return api.Malformed("the payload is not UTF-8")
	}
	return err
}
