package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// sendCall is one call of [Sender.Send], [Sender.SendOnce] or [Sender.Cancel]. The queue's goroutine does the work,
// while the caller waits for done and ends the call if its context ends first. No field changes once done is closed,
// so the caller can then read them without the lock.
type sendCall struct {
	key      string    // the idempotency key; empty for Send
	deadline time.Time // zero if there is none
	observe  func(hash block.Hash, nonce uint64, salt string)
	done     chan struct{}

	// The queue's goroutine is the only writer of draft, tx and rejection, so it reads them without the lock.
	mu    sync.Mutex
	draft Draft     // what to sign, without the chain, nonce and salt
	tx    *block.Tx // the latest transaction; nil if there is none, or if it is dead
	// rejection is the reason why a keyed call has switched from its messages to canceling the key.
	rejection error

	receipt Receipt
	record  *KeyRecord // set instead of receipt if another transaction has used the key
	err     error
	// undecided means that the call gave up, so err is not the outcome of tx.
	undecided bool
}

func newSendCall(ctx context.Context, draft Draft, observe func(block.Hash, uint64, string)) *sendCall {
	// The queue may still be signing the messages after the caller has returned and reused their memory.
	draft.Messages = slices.Clone(draft.Messages)
	for i, m := range draft.Messages {
		draft.Messages[i] = slices.Clone(m)
	}
	c := &sendCall{key: draft.IdempotencyKey, observe: observe, draft: draft, done: make(chan struct{})}
	c.deadline, _ = ctx.Deadline()
	return c
}

func (c *sendCall) isKeyed() bool { return c.key != "" }

func (c *sendCall) isDone() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// gaveUp reports whether the call has ended without settling its transaction or its key.
func (c *sendCall) gaveUp() bool { return c.isDone() && c.undecided }

// sendResult returns the result of a call without a key that has ended.
func (c *sendCall) sendResult() (Receipt, error) {
	if c.undecided && c.tx != nil {
		return Receipt{}, &UnknownOutcomeError{Tx: c.tx, Reason: c.err}
	}
	return c.receipt, c.err
}

// update runs change under the lock, unless the call has ended.
func (c *sendCall) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isDone() {
		change()
	}
}

// end runs setResult and ends the call, unless it has already ended.
func (c *sendCall) end(setResult func()) {
	c.update(func() {
		setResult()
		close(c.done)
	})
}

// finish ends the call with a result that settles its transaction.
func (c *sendCall) finish(receipt Receipt, err error) {
	c.end(func() { c.receipt, c.err = receipt, err })
}

// giveUp ends the call without settling its transaction, if it has signed one.
func (c *sendCall) giveUp(reason error) {
	c.end(func() { c.err, c.undecided = reason, true })
}

// giveUpUnsigned ends the call if it has no transaction that can execute.
func (c *sendCall) giveUpUnsigned(reason error) {
	c.update(func() {
		if c.tx == nil {
			c.err, c.undecided = reason, true
			close(c.done)
		}
	})
}

// interrupt gives up because the caller's context has ended with reason. last is the error from the latest failed
// request, or nil.
func (c *sendCall) interrupt(reason, last error) {
	c.end(func() {
		if c.tx == nil {
			reason = fmt.Errorf("%w: %w", ErrUnavailable, reason)
		}
		if last != nil {
			reason = fmt.Errorf("%w; last error: %w", reason, last)
		}
		c.err, c.undecided = reason, true
	})
}

// sign signs a new transaction for the call, with a random salt. It returns nil if the call has ended, or ends because
// signing fails.
func (c *sendCall) sign(key PrivateKey, chain Chain, nonce uint64) (signed *block.Tx) {
	if c.isDone() {
		return nil
	}
	draft := c.draft
	draft.Chain, draft.Nonce = chain, nonce
	draft.Salt = rand.Text()
	tx, err := draft.Sign(key)
	if err == nil {
		err = checkRequestSize(tx)
	}
	switch {
	case errors.Is(err, ErrBadMessage) && !c.isKeyed():
		c.finish(Receipt{}, fmt.Errorf("%w: %w", ErrRejected, err))
	case err != nil:
		c.giveUp(err)
	default:
		// If the call has ended in the meantime, its caller does not know about tx, so tx must never be sent.
		c.update(func() {
			c.tx, signed = tx, tx
			if c.observe != nil {
				c.observe(tx.Hash(), nonce, draft.Salt)
			}
		})
	}
	return signed
}

// checkRequestSize returns [ErrBadMessage] if tx does not fit into a request. No node reads the nonce of an oversized
// request, so such a transaction could never be proven dead.
func checkRequestSize(tx *block.Tx) error {
	req, err := newTxRequest(tx)
	if err == nil && len(req.body) > maxBatchBytes {
		return fmt.Errorf("request is %d bytes, limit is %d: %w", len(req.body), maxBatchBytes, ErrBadMessage)
	}
	return err
}

// switchToCancel makes a keyed call cancel its key from now on, because its messages were rejected. It returns false if
// the call is already canceling the key.
func (c *sendCall) switchToCancel(rejection error) bool {
	if isCancellation(c.draft.Messages) {
		return false
	}
	c.update(func() { c.draft, c.rejection = cancellation(c.key), rejection })
	return true
}
