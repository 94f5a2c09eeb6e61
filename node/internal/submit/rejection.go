package submit

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// ReceiveRejection records the leader's rejection of a forwarded transaction. The client gets the rejection once the
// block that it was decided on is final. Only a rejection of the latest attempt is accepted, because only then is it
// certain that no other attempt can still be executed (internals/transactions.md T3).
func (t *Tracker) ReceiveRejection(r peerapi.Rejection) {
	t.mu.Lock()
	p := t.pending[r.Hash]
	if p == nil || p.number != r.Number {
		t.mu.Unlock()
		return
	}
	p.rejection = &r
	t.rejected[r.Hash] = p
	t.mu.Unlock()
	t.applyRejection(&r, false)
}

// rejections returns the rejections of the selected transactions in nonce order, so that a rejection is settled before
// the rejections that its unused nonce has caused. The caller holds the lock.
func (t *Tracker) rejections(selected func(*pendingTx) bool) []*peerapi.Rejection {
	var list []*peerapi.Rejection
	for _, p := range t.rejected {
		if p.rejection != nil && selected(p) {
			list = append(list, p.rejection)
		}
	}
	slices.SortFunc(list, func(a, b *peerapi.Rejection) int {
		return cmp.Compare(t.rejected[a.Hash].tx.Nonce(), t.rejected[b.Hash].tx.Nonce())
	})
	return list
}

// applyDeferredRejections settles the rejections that were deferred until this sweep.
func (t *Tracker) applyDeferredRejections() {
	t.mu.Lock()
	due := t.rejections(func(p *pendingTx) bool { return p.rejection == p.deferred })
	t.mu.Unlock()
	for _, r := range due {
		t.applyRejection(r, true)
	}
}

// applyRejection acts on the rejection r if the block that r was decided on is final: it either responds to the client
// or resends the transaction. swept means that r has already been deferred until a sweep. applyRejection reads from the
// store, so it must be called without the lock, which the owner loop also takes.
func (t *Tracker) applyRejection(r *peerapi.Rejection, swept bool) {
	if r.DecidedOn.Height > t.cfg.Chain.State().Height() {
		return
	}
	hash, err := t.cfg.Chain.HashAt(r.DecidedOn.Height)
	if errors.Is(err, blockstore.ErrPruned) {
		t.mu.Lock()
		if p := t.pending[r.Hash]; p != nil && p.rejection == r {
			t.resubmit(p)
			t.signal()
		}
		t.mu.Unlock()
		return
	}
	if err != nil {
		t.cfg.Logger.Error().Err(err).Msg("failed to check a transaction rejection against the chain")
		return
	}
	receipt, included, base, err := t.cfg.Receipts.LookupLocal(r.Hash)
	if err != nil {
		t.cfg.Logger.Error().Err(err).Msg("failed to look up rejected transaction")
		return
	}
	overtook := t.arrivedOutOfOrder(r)
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.pending[r.Hash]
	switch {
	case p == nil || p.rejection != r: // already finished, or a newer rejection has replaced r
	case included:
		t.finish(p, receipt, nil)
	case overtook && swept:
		t.resubmit(p)
	case overtook && p.mayResend(t.cfg.Pool.Uptime()):
		// The leader would reject an immediate attempt again. And the earlier transaction may have been rejected too,
		// with its rejection still on the way, in which case the client has to fill the nonce.
		p.deferred = r
	case hash == r.DecidedOn.Hash && p.nonceWasUsed(r) && base > p.unusedAt+1:
		// This very transaction may have used the nonce, in a block that this node does not have. Start a single
		// lookup on the other members.
		delete(t.rejected, r.Hash)
		t.wg.Go(func() { t.fetchReceipt(p, r) })
	case hash != r.DecidedOn.Hash:
		t.resubmit(p) // the rejection was based on a discarded block, so the leader must decide again
		t.signal()
	default:
		t.finish(p, api.Receipt{}, ClientError(&r.Err))
	}
}

// nonceWasUsed reports whether r rejects p because its nonce is too low.
func (p *pendingTx) nonceWasUsed(r *peerapi.Rejection) bool {
	return r.Err.Kind == statemachine.BadNonce && p.tx.Nonce() < r.Err.ExpectedNonce
}

// arrivedOutOfOrder reports whether r rejects a transaction only because it reached the leader ahead of the account's
// earlier nonces. This can happen because messages are reordered, or because a resent transaction arrives after its
// successors. We conclude that the client left no gap if the missing nonces have been used since, or if the first and
// the last of them are pending on this node.
func (t *Tracker) arrivedOutOfOrder(r *peerapi.Rejection) bool {
	t.mu.Lock()
	p := t.pending[r.Hash]
	t.mu.Unlock()
	if p == nil || r.Err.Kind != statemachine.BadNonce || p.tx.Nonce() <= r.Err.ExpectedNonce {
		return false
	}
	sender, nonce := p.tx.Sender(), p.tx.Nonce()
	for {
		st := t.cfg.Chain.State()
		next, err := st.Nonce(sender)
		if err != nil || next >= nonce {
			return true // resend, and let the leader decide again
		}
		t.mu.Lock()
		coming := t.nonces[statemachine.AccountNonce{Account: sender, Nonce: next}] > 0 &&
			t.nonces[statemachine.AccountNonce{Account: sender, Nonce: nonce - 1}] > 0
		t.mu.Unlock()
		// Retry if the state has changed, because a new block may have removed the missing nonces from the pending
		// set.
		if coming || t.cfg.Chain.State() == st {
			return coming
		}
	}
}

// resendWindow is how long we keep resending a transaction that reached the leader ahead of earlier nonces. It leaves
// time to resend the earlier transactions if they were lost. Without a limit, a client could keep a failing nonce
// pending and have all later transactions resent many times.
const resendWindow = forwardTimeout + defaultPollAfter

// mayResend reports whether p may still be resent. The first call starts the resendWindow period. The caller holds the
// lock.
func (p *pendingTx) mayResend(now time.Duration) bool {
	if p.resendUntil == 0 {
		p.resendUntil = now + resendWindow
	}
	return now < p.resendUntil
}

// resubmit forgets the latest attempt and its rejection, and sends the transaction to the leader again. The caller
// holds the lock.
func (t *Tracker) resubmit(p *pendingTx) {
	p.rejection = nil
	p.term = 0
	p.number = 0
	delete(t.rejected, p.tx.Hash())
	t.enqueue(p)
}

// receiptRetryDelay is the delay before retrying a receipt lookup that no member could answer.
const receiptRetryDelay = 300 * time.Millisecond

// fetchReceipt determines the outcome of a transaction whose nonce was used in a part of the chain that only other
// members store. The transaction itself may have used the nonce, so fetchReceipt queries those members for its receipt
// until it gets a definitive result.
func (t *Tracker) fetchReceipt(p *pendingTx, r *peerapi.Rejection) {
	for {
		receipt, included, err := t.receiptOfUsedNonce(t.ctx, r.Hash, p.tx.AccountNonce(), p.unusedAt)
		gone := isReceiptGone(err)
		decided := err == nil || gone
		t.mu.Lock()
		waiting := t.pending[r.Hash] == p && p.rejection == r
		switch {
		case !waiting || !decided:
		case gone:
			t.finish(p, api.Receipt{}, err)
		case included:
			t.finish(p, receipt, nil)
		default:
			t.finish(p, api.Receipt{}, ClientError(&r.Err))
		}
		t.mu.Unlock()
		if !waiting || decided {
			return
		}
		select {
		case <-time.After(receiptRetryDelay):
		case <-t.ctx.Done():
			return
		}
	}
}
