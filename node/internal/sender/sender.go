// Package sender signs and sends transactions of one account from inside a node, without the HTTP API.
package sender

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// Config configures a [Sender].
type Config struct {
	// Key is the key of the account. It may be nil, then Send returns [ErrNoKey].
	Key   client.PrivateKey
	Chain client.Chain
	Node  Node
}

// Node is a processor or a replica.
type Node interface {
	// ConsistentState returns a state that includes everything that was final before the call.
	ConsistentState(ctx context.Context) (*chain.State, error)
	// Submit submits a transaction, and returns when it is final.
	Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error)
}

// Sender sends transactions of one account, one at a time. It is safe for concurrent use.
type Sender struct {
	cfg Config

	mu      sync.Mutex
	pending *block.Tx // its outcome is unknown
	// unanswered has the transactions since the last receipt of which an attempt had an unknown outcome.
	unanswered []block.Hash
}

// New returns a Sender.
func New(cfg Config) *Sender { return &Sender{cfg: cfg} }

// ErrNoKey is returned by Send without a key.
var ErrNoKey = errors.New("the node has no key for these transactions")

// Send signs one transaction with these messages, and returns when it is final. After an error with the code
// unknown_outcome the transaction may still become final; the next call first finds out. After receipt_gone it may
// have been executed: read the state before you send the messages again. [client.ErrEarlierAttempt] is joined to the
// refusal of a transaction whose outcome was unknown before.
func (s *Sender) Send(ctx context.Context, messages ...json.RawMessage) (api.Receipt, error) {
	if s.cfg.Key == nil {
		return api.Receipt{}, ErrNoKey
	}
	key, err := client.AccountOf(s.cfg.Key)
	if err != nil {
		return api.Receipt{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if earlier := s.pending; earlier != nil {
		if _, err := s.trySubmit(ctx, earlier); s.pending != nil || client.IsCode(err, api.CodeReceiptGone) {
			return api.Receipt{}, fmt.Errorf("the outcome of transaction %s is unknown: %w", earlier.Hash(), err)
		}
	}
	for {
		st, err := s.cfg.Node.ConsistentState(ctx)
		if err != nil {
			return api.Receipt{}, err
		}
		account, err := st.Account(chain.PublicKey(key))
		if err != nil {
			return api.Receipt{}, fmt.Errorf("read nonce: %w", err)
		}
		tx, err := client.Build(s.cfg.Chain, s.cfg.Key, account.Nonce, 0, messages...)
		if err != nil {
			return api.Receipt{}, err
		}
		r, err := s.trySubmit(ctx, tx)
		if refused, ok := errors.AsType[*api.Error](err); !ok || refused.Code != api.CodeBadNonce {
			return r, err
		}
		// Another program uses the key, and was faster.
	}
}

// trySubmit submits a transaction and remembers it if its outcome is unknown.
func (s *Sender) trySubmit(ctx context.Context, tx *block.Tx) (api.Receipt, error) {
	r, err := s.cfg.Node.Submit(ctx, tx)
	refused, ok := errors.AsType[*api.Error](err)
	repeated := slices.Contains(s.unanswered, tx.Hash())
	switch {
	case err == nil:
		s.pending = nil
		s.unanswered = nil
		return r, nil
	case !ok || refused.Code == api.CodeUnknownOutcome:
		s.pending = tx
		if !repeated {
			s.unanswered = append(s.unanswered, tx.Hash())
		}
		return r, err
	case refused.Status < 500 && refused.Code != api.CodeOverloaded:
		s.pending = nil // the answer is final; after any other answer an earlier attempt counts as before
	}
	if repeated {
		err = fmt.Errorf("%w; %w", err, client.ErrEarlierAttempt)
	}
	return r, err
}
