package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// DryRun describes what a transaction would do: the events that it would emit and the balances that would change.
type DryRun = api.DryRun

// DryRun asks a node to execute tx against the latest state and discard the changes. Only the payload is sent, because
// a node could submit a signed transaction for real. tx therefore does not need signatures, and they are not checked.
//
// If the transaction would be refused, the error is the [*APIError] that [Client.Submit] would return now. If ctx ends
// first, the error is [ErrUnavailable].
func (c *Client) DryRun(ctx context.Context, tx *block.Tx) (DryRun, error) {
	if !utf8.Valid(tx.Payload) {
		return DryRun{}, fmt.Errorf("dry run: the payload is not UTF-8: %w", ErrBadMessage)
	}
	body, err := encode(map[string]string{"payload": string(tx.Payload)})
	if err != nil {
		return DryRun{}, fmt.Errorf("dry run: %w", err)
	}
	result, err := callAnyNode(ctx, c, stateRead, func(ctx context.Context, base string) (result DryRun, err error) {
		err = c.do(ctx, http.MethodPost, base+"/v1/transactions?dry_run=1", body, maxStateResponse, &result)
		return result, err
	})
	if err != nil {
		return DryRun{}, fmt.Errorf("dry run of %s: %w", tx.Hash(), err)
	}
	return result, nil
}

// DryRun builds a transaction from messages with the account's next nonce, and passes it to [Client.DryRun]. The hash
// in the result differs from the hash of the transaction that [Sender.Send] would sign, because each transaction gets
// its own salt.
func (s *Sender) DryRun(ctx context.Context, messages ...json.RawMessage) (DryRun, error) {
	draft, err := nextDraft(ctx, s.queue.client, s.queue.key)
	if err != nil {
		return DryRun{}, err
	}
	draft.Messages, draft.MaxHeight = messages, s.maxHeight
	tx, err := draft.signSalted(s.queue.key) // the salt counts towards fees that depend on the size
	if err != nil {
		return DryRun{}, err
	}
	return s.queue.client.DryRun(ctx, tx)
}
