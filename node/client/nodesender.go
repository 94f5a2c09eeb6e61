package client

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// Backend is the node in which a [NodeSender] runs. Unlike [Client.Submit], its Submit makes a single attempt, and
// returns the API's error as an [*APIError].
type Backend interface {
	Chain(ctx context.Context) (Chain, error)
	Account(ctx context.Context, pub ed25519.PublicKey) (Account, error)
	Submit(ctx context.Context, tx *block.Tx) (Receipt, error)
}

// NodeSender sends transactions from code that runs inside a node, such as a worker or a bridge role. It is safe for
// concurrent use, and sends one transaction at a time.
//
// Unlike a [Sender], it makes a single attempt and never sends a no-op, because role keys may have no funds and their
// rejections are routine. The same code runs with the same key on other nodes, so the handlers of its messages must
// reject duplicates.
type NodeSender struct {
	node Backend
	key  PrivateKey
	turn chan struct{} // held while a transaction is being sent
}

// NewNodeSender returns a sender for key's account that submits to node directly.
func NewNodeSender(node Backend, key PrivateKey) *NodeSender {
	return &NodeSender{node: node, key: key, turn: make(chan struct{}, 1)}
}

// Send signs messages with a random salt, and returns the receipt when the transaction is final. If a different
// transaction takes the nonce, Send signs the messages again. After an [*UnknownOutcomeError] the transaction may still
// be executed. After [ErrRejected] or any other error it will not be.
func (s *NodeSender) Send(ctx context.Context, messages ...json.RawMessage) (Receipt, error) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return Receipt{}, fmt.Errorf("%w: waiting for another transaction of the account: %w", ErrUnavailable,
			ctx.Err())
	}
	for {
		draft, err := nextDraft(ctx, s.node, s.key)
		if err != nil {
			return Receipt{}, err
		}
		draft.Messages = messages
		tx, err := draft.signSalted(s.key)
		if err != nil {
			return Receipt{}, err
		}
		receipt, err := s.node.Submit(ctx, tx)
		switch attempt, v := classifyError(err), verdictOf(err, draft.Nonce); {
		case attempt == notProposed:
			return Receipt{}, fmt.Errorf("%w: %w", ErrUnavailable, err)
		case attempt == unknown, v == receiptGone:
			return Receipt{}, &UnknownOutcomeError{Tx: tx, Reason: err}
		case v == rejected:
			return Receipt{}, finalRejection(tx, err)
		case v != nonceTaken:
			return receipt, err
		}
	}
}

// nextDraft returns a draft that contains the chain identity and the next nonce of key's account.
func nextDraft(ctx context.Context, from Backend, key PrivateKey) (Draft, error) {
	id, err := AccountOf(key)
	if err != nil {
		return Draft{}, err
	}
	chain, err := from.Chain(ctx)
	if err != nil {
		return Draft{}, fmt.Errorf("read chain: %w", err)
	}
	account, err := from.Account(ctx, id)
	if err != nil {
		return Draft{}, fmt.Errorf("read nonce: %w", err)
	}
	return Draft{Chain: chain, Nonce: account.Nonce}, nil
}
