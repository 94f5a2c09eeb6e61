package client

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"net/url"
	"strings"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// KeyRecord identifies the transaction that has used an idempotency key.
type KeyRecord = api.KeyRecord

// KeyRecord returns the record of one of the account's idempotency keys, or nil if the key is unused. The read is
// linearizable, but an unused key is not a rejection: a transaction with that key may still be executed. To rule that
// out, call [Sender.Cancel]. For an invalid key, the error is [ErrBadIdempotencyKey].
func (c *Client) KeyRecord(ctx context.Context, account ed25519.PublicKey, key string) (*KeyRecord, error) {
	lookup, err := c.lookUpKey(ctx, account, key, "")
	return lookup.Record, err
}

// ProvenKeyRecord returns a record like [Client.KeyRecord], and verifies it, or its absence, like [Client.State].
func (c *Client) ProvenKeyRecord(ctx context.Context, account ed25519.PublicKey, key string) (*KeyRecord, error) {
	lookup, err := c.lookUpKey(ctx, account, key, "?proof=1")
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(lookup.Account[:], account) || lookup.IdempotencyKey != key {
		return nil, fmt.Errorf("idempotency key %q: the response is for key %q of account %s: %w", key,
			lookup.IdempotencyKey, lookup.Account, api.ErrBadProof)
	}
	if err := CheckKeyLookup(&lookup); err != nil {
		return nil, err
	}
	if err := c.verifyProof(ctx, lookup.Proof); err != nil {
		return nil, err
	}
	return lookup.Record, nil
}

func (c *Client) lookUpKey(ctx context.Context, account ed25519.PublicKey, key, query string) (api.KeyLookup, error) {
	if err := checkIdempotencyKey(key); err != nil {
		return api.KeyLookup{}, err
	}
	// Escape dots too, because a server treats the keys "." and ".." as relative paths.
	segment := strings.ReplaceAll(url.PathEscape(key), ".", "%2E")
	path := "/v1/accounts/" + hex.EncodeToString(account) + "/idempotency-keys/" + segment + query
	return get[api.KeyLookup](ctx, c, path, maxStateResponse)
}

// CheckKeyLookup returns [api.ErrBadProof] if the record in a lookup, or its absence, does not match the lookup's
// proof, and [api.ErrUnknownLayout] for a proof from a later release. It does not verify the proof itself.
func CheckKeyLookup(l *api.KeyLookup) error {
	bad := func(what string) error {
		return fmt.Errorf("idempotency key %q: %s: %w", l.IdempotencyKey, what, api.ErrBadProof)
	}
	if l.Proof == nil {
		return bad("the response contains no proof")
	}
	if err := l.Proof.Header.CheckLayout(); err != nil {
		return err
	}
	switch {
	case !bytes.Equal(l.Proof.Key, statemachine.KeyRecordKey(chain.PublicKey(l.Account), l.IdempotencyKey)):
		return bad("the proof is for another key")
	case l.Proof.Header.Height != l.Height:
		return bad("the proof is for another height")
	case l.Proof.Present != (l.Record != nil), l.Record != nil && !bytes.Equal(l.Record.Encode(), l.Proof.Value):
		return bad("the record differs from the proof")
	}
	return nil
}
