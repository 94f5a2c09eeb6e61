package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// Aliases for the JSON types of the HTTP API.
type (
	// StateEntry is the value of one state key, or its absence, with a proof.
	StateEntry = api.StateEntry
	// StateProof proves the value of a key as of a signed block.
	StateProof = api.StateProof
)

// UnprovenState returns one state entry without a proof, so the caller must trust the node.
func (c *Client) UnprovenState(ctx context.Context, key []byte) (StateEntry, error) {
	return get[StateEntry](ctx, c, "/v1/state/"+hex.EncodeToString(key), maxStateResponse)
}

// State returns one state entry and verifies its proof. The proof must belong to the chain that [Client.Chain] returns,
// and must be signed by the latest key in [Client.Signers]. A proof signed by an earlier key fails with
// [ErrReplacedKey]. node/chain/FORMAT.md lists the state entries.
//
// The proof shows that the state contained this entry after the block at Height. It does not show that the block is
// recent; for that, you must trust the node. Until the chain has a signed block, the error is [api.ErrUnsigned].
func (c *Client) State(ctx context.Context, key []byte) (StateEntry, error) {
	e, err := get[StateEntry](ctx, c, "/v1/state/"+hex.EncodeToString(key)+"?proof=1", maxStateResponse)
	if err != nil {
		return StateEntry{}, err
	}
	if string(e.Key) != string(key) {
		return StateEntry{}, fmt.Errorf("state %x: the response is for key %s: %w", key, e.Key, api.ErrBadProof)
	}
	if err := e.Check(); err != nil {
		return StateEntry{}, err
	}
	return e, c.verifyProof(ctx, e.Proof)
}

// ProvenAccount returns an account like [Client.Account] and verifies it like [Client.State].
func (c *Client) ProvenAccount(ctx context.Context, account ed25519.PublicKey) (Account, error) {
	a, err := get[Account](ctx, c, "/v1/accounts/"+hex.EncodeToString(account)+"?proof=1", maxStateResponse)
	if err != nil {
		return Account{}, err
	}
	if a.PublicKey != hex.EncodeToString(account) {
		return Account{}, fmt.Errorf("account %x: the response is for account %s: %w", []byte(account), a.PublicKey,
			api.ErrBadProof)
	}
	if err := CheckAccount(&a); err != nil {
		return Account{}, err
	}
	return a, c.verifyProof(ctx, a.Proof)
}

// VerifyAccount verifies an account against the proof that it contains. See [api.StateProof.Verify] for genesis,
// signers and the errors. If the proof is missing, the error is [api.ErrBadProof].
func VerifyAccount(a *Account, genesis block.Hash, signers block.Signers) error {
	if err := CheckAccount(a); err != nil {
		return err
	}
	return a.Proof.Verify(genesis, signers)
}

// CheckAccount returns [api.ErrBadProof] if an account does not match its proof. It does not verify the proof itself.
func CheckAccount(a *Account) error {
	bad := func(what string) error {
		return fmt.Errorf("account %s: %s: %w", a.PublicKey, what, api.ErrBadProof)
	}
	key, err := chain.ParsePublicKey(a.PublicKey)
	switch {
	case err != nil:
		return bad("invalid public key")
	case a.Proof == nil:
		return bad("the response contains no proof")
	case string(a.Proof.Key) != string(chain.AccountKey(key)):
		return bad("the proof is for another key")
	case a.Proof.Header.Height != a.Height:
		return bad("the proof is for another height")
	}
	proven := chain.Account{}
	if a.Proof.Present {
		if proven, err = chain.DecodeAccount(a.Proof.Value); err != nil {
			return bad(err.Error())
		}
	}
	if proven.Nonce != a.Nonce || !maps.Equal(proven.Balances, a.Balances) {
		return bad("nonce or balances differ from the proof")
	}
	if proven.Keys.Quorum != a.Threshold || !slices.Equal(proven.Keys.Keys(), a.Keys) {
		return bad("the keys differ from the proof")
	}
	return nil
}

// ProvenEvents returns all events of the block at height, and verifies them. The block must contain events. The call
// fetches one proof with [Client.State], and then the events of all later blocks, so its cost grows with the age of the
// block.
//
// The error matches [api.ErrBadProof] if a node has changed, added or removed an event, and [ErrChainMismatch] if the
// proof does not belong to the chain that [Client.Chain] returns. The proof covers each transaction's position in the
// block but not its hash; use [Client.VerifyReceipt] to verify the hash.
func (c *Client) ProvenEvents(ctx context.Context, height block.Height) (*BlockEvents, error) {
	entry, err := c.State(ctx, chain.EventsKey())
	if err != nil {
		return nil, err
	}
	bad := func(problem string) error {
		return fmt.Errorf("events of block %d: %s: %w", height, problem, api.ErrBadProof)
	}
	latest, want, err := chain.DecodeEventsEntry(entry.Value)
	if err != nil || latest < height {
		return nil, bad("the state records no events at this height")
	}
	var first, last *BlockEvents
	for next, err := range c.AppEvents(ctx, max(height, 1), AppFilter{}) {
		if err != nil {
			return nil, err
		}
		if last != nil && next.PreviousHash != last.Hash() {
			return nil, bad(fmt.Sprintf("the events of block %d do not link to the preceding events", next.Height))
		}
		first = cmp.Or(first, next)
		if last = next; last.Height >= latest {
			break
		}
	}
	switch {
	case last == nil || last.Height < latest:
		return nil, fmt.Errorf("events of block %d: %w", height, ctx.Err())
	case first.Height != height:
		return nil, bad("the node returned no events for this block")
	case last.Height != latest || last.Hash() != want:
		return nil, bad("the events do not match the hash in the state")
	}
	return first, nil
}

// VerifyEvents verifies that events received from [Client.AppEvents] really occurred. Because the stream may be
// filtered, it does not detect missing events. Its cost and errors are the same as for [Client.ProvenEvents].
func (c *Client) VerifyEvents(ctx context.Context, e *BlockEvents) error {
	all, err := c.ProvenEvents(ctx, e.Height)
	if err != nil {
		return err
	}
	rest := all.Events
	for _, shown := range e.Events {
		i := slices.IndexFunc(rest, func(x api.TxEvent) bool {
			return x.Index == shown.Index && x.Type == shown.Type && bytes.Equal(x.Fields, shown.Fields)
		})
		if i < 0 {
			return fmt.Errorf("block %d does not contain this %s event: %w", e.Height, shown.Type, api.ErrBadProof)
		}
		rest = rest[i+1:]
	}
	return nil
}

// VerifyReceipt verifies that a signed block contains the receipt's transaction, and that the transaction emitted the
// events in the receipt. For example, a shop can use it to check a receipt that a customer presents. A receipt without
// events is checked only against the block. The cost and errors are the same as for [Client.ProvenEvents].
func (c *Client) VerifyReceipt(ctx context.Context, r Receipt) error {
	b, err := c.Block(ctx, r.Height)
	if err != nil {
		return err
	}
	if err := c.VerifyBlock(ctx, b); err != nil {
		return err
	}
	if b.Height != r.Height || b.Hash != r.BlockHash || int(r.Index) >= len(b.Transactions) ||
		b.Transactions[r.Index].Hash != r.Hash {
		return fmt.Errorf("block %d: transaction %s is not at the receipt's index: %w", r.Height, r.Hash,
			api.ErrBadProof)
	}
	if r.Events == "" {
		return nil
	}
	all, err := c.ProvenEvents(ctx, r.Height)
	if err != nil {
		return err
	}
	if api.NewTxEvents(all.Stored(), r.Index) != r.Events {
		return fmt.Errorf("the events of transaction %s differ from the receipt: %w", r.Hash, api.ErrBadProof)
	}
	return nil
}
