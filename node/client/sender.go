package client

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// Sender sends transactions of one account one after the other and counts their nonces. Make one with
// [Client.NewSender]. It is safe for concurrent use. A call that waits for another one returns when its context ends.
//
// If other programs use the same key, Sender continues with the account's new nonce. On a cluster without old receipts
// the call that meets a used nonce fails with receipt_gone first.
type Sender struct {
	backend Backend
	key     PrivateKey
	// rereads is true if each call of Send reads the nonce again, see [NewNodeSender].
	rereads bool

	sem chan struct{} // held while a transaction is sent; guards the fields below

	next    uint64
	known   bool      // next is valid
	pending *block.Tx // transaction with an unknown outcome, or nil
	// unanswered has the transactions since the last receipt of which an attempt was never answered. The same
	// messages with the same nonce are the same transaction, so Send can repeat one that is no longer pending.
	unanswered []block.Hash
}

// NewSender returns a sender for key's account on the chain of [Client.Chain]. The first transaction reads the
// account's nonce.
func (c *Client) NewSender(key PrivateKey) *Sender {
	return &Sender{backend: c, key: key, sem: make(chan struct{}, 1)}
}

// Backend has the methods of [Client] that a [Sender] uses.
type Backend interface {
	Chain(ctx context.Context) (Chain, error)
	Account(ctx context.Context, pub ed25519.PublicKey) (Account, error)
	Submit(ctx context.Context, tx *block.Tx) (Receipt, error)
	DryRun(ctx context.Context, tx *block.Tx) (DryRun, error)
}

// NewNodeSender returns a sender for code that runs inside a node, without the HTTP API. node.Submit makes one attempt,
// and returns the API's error as an [*APIError].
//
// The sender reads the nonce before each transaction, because the same code uses the same key on the other nodes. With
// an outdated nonce it could sign a transaction that another node has sent already, and would take the old receipt for
// a new one.
func NewNodeSender(node Backend, key PrivateKey) *Sender {
	return &Sender{backend: singleAttempt{node}, key: key, rereads: true, sem: make(chan struct{}, 1)}
}

// singleAttempt gives the errors of one attempt the meanings of [Client.Submit].
type singleAttempt struct{ Backend }

func (s singleAttempt) Submit(ctx context.Context, tx *block.Tx) (Receipt, error) {
	receipt, err := s.Backend.Submit(ctx, tx)
	switch classify(err) {
	case notProposed:
		err = fmt.Errorf("%w: %w", ErrUnavailable, err)
	case unknown:
		err = fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	case final:
	}
	return receipt, err
}

// Transfer sends transfers as one transaction. The errors are those of [Sender.Send].
func (s *Sender) Transfer(ctx context.Context, transfers ...Transfer) (Receipt, error) {
	messages, err := transferMessages(transfers)
	if err != nil {
		return Receipt{}, err
	}
	return s.Send(ctx, messages...)
}

// Send sends messages as one transaction and returns when it is final.
//
// After [ErrUnknownOutcome] the sender keeps the transaction. The next call, or [Sender.Resolve], first determines its
// outcome. Sending the messages again in another way could execute them twice.
//
// After the code receipt_gone the transaction may have been executed, and the cluster cannot find that out any more.
// Look at the state or at an archive before you send the messages again. The sender drops the transaction.
//
// After any other error the messages were not executed and never will be, except as [ErrEarlierAttempt] describes; the
// sender's next transaction uses the same nonce and excludes that too.
func (s *Sender) Send(ctx context.Context, messages ...json.RawMessage) (Receipt, error) {
	if err := s.lock(ctx); err != nil {
		return Receipt{}, err
	}
	defer s.unlock()
	if s.pending != nil {
		// Only the outcome matters here. A rejection also frees the nonce.
		earlier := s.pending
		if _, err := s.submit(ctx, earlier); s.pending != nil || IsCode(err, api.CodeReceiptGone) {
			return Receipt{}, fmt.Errorf("earlier transaction %s: %w: %w", earlier.Hash(), errHeldBack, err)
		}
	}
	chain, err := s.backend.Chain(ctx)
	if err != nil {
		return Receipt{}, fmt.Errorf("read chain: %w", err)
	}
	if s.rereads {
		s.known = false
	}
	for {
		if !s.known {
			id, err := AccountOf(s.key)
			if err != nil {
				return Receipt{}, err
			}
			account, err := s.backend.Account(ctx, id)
			if err != nil {
				return Receipt{}, fmt.Errorf("read nonce: %w", err)
			}
			s.next, s.known = account.Nonce, true
		}
		tx, err := Build(chain, s.key, s.next, 0, messages...)
		if err != nil {
			return Receipt{}, err
		}
		nonce := s.next
		receipt, err := s.submit(ctx, tx)
		// Only if another transaction has used the nonce is it certain that tx will never be executed. Then the
		// messages may be signed again.
		if IsCode(err, api.CodeBadNonce) && s.known && s.next > nonce {
			continue
		}
		if slices.Contains(s.unanswered, tx.Hash()) && errors.Is(err, ErrUnavailable) {
			s.pending = tx
			err = unknownIfUnavailable(ctx, err)
		}
		return receipt, err
	}
}

// errHeldBack is returned for a transaction that was not sent because an earlier one has an unknown outcome.
var errHeldBack = errors.New("its outcome is unknown, so the new transaction was not sent")

// Pending returns the transaction with an unknown outcome, or nil.
func (s *Sender) Pending(ctx context.Context) (*block.Tx, error) {
	if err := s.lock(ctx); err != nil {
		return nil, err
	}
	defer s.unlock()
	return s.pending, nil
}

// Resolve submits the pending transaction again and returns its result. [ErrEarlierAttempt] is joined to a rejection,
// because the first attempt was never answered. Without a pending transaction Resolve returns a zero receipt and no
// error.
func (s *Sender) Resolve(ctx context.Context) (Receipt, error) {
	if err := s.lock(ctx); err != nil {
		return Receipt{}, err
	}
	defer s.unlock()
	if s.pending == nil {
		return Receipt{}, nil
	}
	receipt, err := s.submit(ctx, s.pending)
	return receipt, unknownIfUnavailable(ctx, err)
}

// submit sends tx, which has nonce s.next, and updates the sender's state.
func (s *Sender) submit(ctx context.Context, tx *block.Tx) (Receipt, error) {
	receipt, err := s.backend.Submit(ctx, tx)
	switch {
	case tx == s.pending && (IsCode(err, api.CodeMalformed) || IsCode(err, api.CodeWrongChain)):
		// A node that cannot read the transaction does not know whether an earlier version has executed it.
		err = &APIError{Status: http.StatusGone, Code: api.CodeReceiptGone, Message: err.Error()}
	case slices.Contains(s.unanswered, tx.Hash()):
		err = markEarlierAttempt(err, !errors.Is(err, ErrEarlierAttempt))
	case errors.Is(err, ErrUnknownOutcome), errors.Is(err, ErrEarlierAttempt):
		s.unanswered = append(s.unanswered, tx.Hash())
	}
	var answer *APIError
	switch {
	case err == nil:
		s.pending = nil
		s.unanswered = nil
		s.next++
	case errors.Is(err, ErrUnknownOutcome):
		s.pending = tx
	case errors.Is(err, ErrUnavailable):
		// Nothing was proposed. A transaction that was pending before remains pending.
	case errors.As(err, &answer):
		s.pending = nil
		if answer.Code == api.CodeReceiptGone {
			s.known = false
		}
		if answer.Code == api.CodeBadNonce {
			s.known = answer.ExpectedNonce != nil && *answer.ExpectedNonce > s.next
			if s.known {
				s.next = *answer.ExpectedNonce
			}
		}
	}
	return receipt, err
}

// unknownIfUnavailable corrects the error of a submission that follows an unanswered one. [ErrUnavailable] would
// promise that the transaction was never proposed.
func unknownIfUnavailable(ctx context.Context, err error) error {
	if !errors.Is(err, ErrUnavailable) {
		return err
	}
	last := errors.New(err.Error()) // the result must not match ErrUnavailable
	if ctx.Err() == nil {
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, last)
	}
	return timeoutError(ctx.Err(), true, last)
}

func (s *Sender) lock(ctx context.Context) error {
	select {
	case s.sem <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: waiting for another transaction of the account: %w", ErrUnavailable, ctx.Err())
	}
}

func (s *Sender) unlock() { <-s.sem }
