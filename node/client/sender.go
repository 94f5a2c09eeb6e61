package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// ErrRejected marks a sender's final rejection: the transaction was not executed, and no node will execute it. The
// error also wraps the [*APIError] with the reason, whose AppCode is the application's own code. It is the only error
// that lets a service close an order as failed.
var ErrRejected = errors.New("the transaction was not executed")

// UnknownOutcomeError is returned by a sender when a signed transaction may have been executed, or may still be. Pass
// Tx to [Sender.Resume]. Do not send the messages again, because both transactions could be executed.
//
// It matches [ErrUnknownOutcome], and the context's error if the context ended. It deliberately does not unwrap to
// Reason, so that a refusal in Reason cannot be mistaken for the outcome of the transaction.
type UnknownOutcomeError struct {
	// Tx is the latest transaction that the call has signed.
	Tx *block.Tx
	// Reason says why the sender stopped. With the code receipt_gone, the nodes no longer know which transaction used
	// the nonce, so resuming does not help: look at the application's state or at an export of the blocks.
	Reason error
}

func (e *UnknownOutcomeError) Error() string {
	return fmt.Sprintf("the outcome of transaction %s is unknown: %v", e.Tx.Hash(), e.Reason)
}

// Is supports [errors.Is].
func (e *UnknownOutcomeError) Is(target error) bool {
	ended := target == context.Canceled || target == context.DeadlineExceeded
	return target == ErrUnknownOutcome || ended && errors.Is(e.Reason, target)
}

// Hook stores a call's next transaction before the sender sends it. previous is nil for the first transaction of
// [Sender.Send]. Otherwise it is the transaction that next replaces, because a different transaction has used its
// nonce.
//
// The hook must be a durable compare-and-swap: it stores next only if the order is still open and still holds previous,
// and fails otherwise. That stops two copies of a service from both signing the same order. Record a rejection under
// the same condition, that is, only if the order still holds the last transaction of your call, and do so before you
// tell anyone. Until then, another copy may replace the transaction and pay the order.
//
// If the hook fails, next is not sent and the call returns the error. That says nothing about the order, because the
// write may have been committed, or another copy may have taken over. Read the order again and resume it.
//
// The hook runs on the goroutine of the call, with its context. The hooks of one sender run one at a time, so a hook
// that takes 5 ms limits the sender to fewer than 200 calls a second. A hook must not call the sender.
type Hook func(ctx context.Context, previous, next *block.Tx) error

// Sender sends the transactions of one account and assigns their nonces. Create it with [Client.NewSender], and share
// it between goroutines: concurrent calls go out as one batch, and a rejection does not affect the other calls.
//
// Each call signs its own transaction, with a random salt. Several processes can share an account. If another
// transaction takes a call's nonce, the call signs its messages again, but only once it has proof that its own
// transaction can never be executed.
//
// That proof needs the receipts. If the nodes prune receipts, a call that loses its nonce ends with an unknown outcome
// for good. On such a chain, put an order ID into your messages and have the application reject duplicates.
type Sender struct {
	queue *sendQueue
	hook  Hook
}

// NewSender returns a sender for key's account on the chain of [Client.Chain].
func (c *Client) NewSender(key PrivateKey) *Sender {
	return &Sender{queue: &sendQueue{client: c, key: key}}
}

// WithHook returns a sender whose calls use hook. It shares its batches with s and is cheap, so create it for each
// order.
func (s *Sender) WithHook(hook Hook) *Sender {
	return &Sender{queue: s.queue, hook: hook}
}

// Transfer sends transfers as one transaction. The errors are those of [Sender.Send].
func (s *Sender) Transfer(ctx context.Context, transfers ...Transfer) (Receipt, error) {
	messages, err := transferMessages(transfers)
	if err != nil {
		return Receipt{}, err
	}
	return s.Send(ctx, messages...)
}

// Send sends messages as one transaction and returns its receipt when it is final. The errors are:
//
//   - [ErrRejected]: the rejection is final.
//   - [*UnknownOutcomeError]: the transaction may have been executed, or may still be.
//   - The error of the [Hook].
//   - Any other error, such as [ErrUnavailable] or [ErrBadMessage]: nothing was executed, and nothing will be.
//
// If an attempt went unanswered, or a hook has stored the transaction, a copy of it may still reach the cluster. Send
// then consumes the nonce with a no-op, which pays the application's fee, before it reports a rejection. If the no-op
// is refused too, the outcome is unknown. In all other cases Send reports the rejection at once. No node retains that
// transaction, but whoever has recorded its bytes could submit them again until the account uses the nonce. If other
// calls wait behind a rejection, its nonce is filled with a no-op too, which costs them one more block.
func (s *Sender) Send(ctx context.Context, messages ...json.RawMessage) (Receipt, error) {
	c := newSendCall(Draft{Messages: messages}, nil)
	c.genuine, c.replaceable = true, true
	return s.run(ctx, c)
}

// Resume settles a transaction from an [*UnknownOutcomeError] or a [Hook], in this process or a later one. It sends the
// same bytes, fills any missing lower nonces with no-ops, and continues like [Sender.Send]. Resume all open
// transactions of an account concurrently or in nonce order, so that the no-ops do not cancel each other's orders.
//
// If a different transaction has used the nonce, Resume signs the messages again only if the sender has a hook, which
// records the replacement. Otherwise it returns [ErrRejected] with the code bad_nonce, and you can send the messages
// again yourself. So resuming a transaction twice never pays twice.
//
// If the sender's keys have not signed tx, for example after a key rotation, Resume still finds out its outcome, but it
// neither signs the messages again nor fills lower nonces. For a transaction of another account it returns
// [ErrBadMessage].
//
// New calls wait while a resumed transaction is unsettled, so give Resume a deadline.
func (s *Sender) Resume(ctx context.Context, tx *block.Tx) (Receipt, error) {
	draft, genuine, err := draftOf(tx, s.queue.key)
	if err != nil {
		return Receipt{}, fmt.Errorf("resume: %w", err)
	}
	c := newSendCall(draft, tx)
	c.genuine, c.replaceable = genuine, genuine && s.hook != nil
	return s.run(ctx, c)
}

// sendCall is one call of Send or Resume. The caller's goroutine signs, and the queue's goroutine does the rest.
type sendCall struct {
	hook        Hook
	genuine     bool      // the sender's own keys have signed the transaction
	replaceable bool      // a dead transaction is signed again
	deadline    time.Time // zero if there is none

	// The caller's goroutine writes these fields only between a receive from turn and a send on signed.
	draft  Draft
	tx     *block.Tx // nil until the call has signed
	stored bool      // tx exists outside this call, because a hook has stored it or it was resumed

	turn   chan Draft // the queue asks the call to sign, with this chain and nonce
	signed chan struct{}

	once    sync.Once
	done    chan struct{} // closed when the fields below are set
	receipt Receipt
	err     error
	// undecided means that err does not settle tx.
	undecided bool
}

func newSendCall(draft Draft, tx *block.Tx) *sendCall {
	return &sendCall{
		draft: draft, tx: tx, stored: tx != nil,
		turn: make(chan Draft), signed: make(chan struct{}, 1), done: make(chan struct{}),
	}
}

// run queues a call and waits for its result.
func (s *Sender) run(ctx context.Context, c *sendCall) (Receipt, error) {
	defer c.giveUp(context.Canceled) // if the hook panics, the queue must not wait for this call
	c.hook = s.hook
	c.deadline, _ = ctx.Deadline()
	if ctx.Err() == nil {
		s.queue.add(c) //nolint:contextcheck // a batch belongs to no single call, and ends with its last call
	}
	for {
		select {
		case next := <-c.turn:
			if ctx.Err() != nil {
				continue
			}
			if err := s.sign(ctx, c, next); err != nil {
				return Receipt{}, err
			}
			c.signed <- struct{}{}
		case <-ctx.Done():
			reason := ctx.Err()
			if c.tx == nil {
				reason = fmt.Errorf("%w: %w", ErrUnavailable, reason)
			}
			if last := s.queue.last.get(); last != nil {
				reason = fmt.Errorf("%w; last: %w", reason, last)
			}
			c.giveUp(reason)
			return c.result()
		case <-c.done:
			return c.result()
		}
	}
}

// sign gives a call a new transaction with the chain and nonce of next.
func (s *Sender) sign(ctx context.Context, c *sendCall, next Draft) error {
	next.MaxHeight, next.Messages = c.draft.MaxHeight, c.draft.Messages
	tx, err := next.signSalted(s.queue.key)
	if err != nil {
		return err
	}
	if c.hook != nil {
		if err := c.hook(ctx, c.tx, tx); err != nil {
			return fmt.Errorf("store the transaction: %w", err)
		}
	}
	c.draft, c.tx, c.stored = next, tx, c.hook != nil
	return nil
}

// finish ends the call with a result that settles its transaction. Only the first result counts.
func (c *sendCall) finish(receipt Receipt, err error) {
	c.once.Do(func() {
		c.receipt, c.err = receipt, err
		close(c.done)
	})
}

// giveUp ends the call without settling its transaction, if it has signed one.
func (c *sendCall) giveUp(reason error) {
	c.once.Do(func() {
		c.err, c.undecided = reason, true
		close(c.done)
	})
}

func (c *sendCall) ended() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// result returns the result of a call that has ended.
func (c *sendCall) result() (Receipt, error) {
	if c.undecided && c.tx != nil {
		return Receipt{}, &UnknownOutcomeError{Tx: c.tx, Reason: c.err}
	}
	return c.receipt, c.err
}
