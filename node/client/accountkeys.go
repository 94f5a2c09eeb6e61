package client

import (
	"crypto"
	"crypto/ed25519"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// AccountKeys is a [PrivateKey] for an account whose signing keys differ from its ID, or that requires several
// signatures. An account sets its signing keys with the messages described in [chain.KeyMessage].
//
//	shared := client.AccountKeys{Account: id, Keys: []client.PrivateKey{alice, bob}}
//	settlement, err := c.NewSender(shared).Transfer(ctx, "order-17", client.Transfer{To: shop, Amount: "5"})
type AccountKeys struct {
	// Account is the account ID. It is the account's original public key, and stays the same when the signing keys
	// change.
	Account ed25519.PublicKey
	// Keys lists the keys that sign every transaction. Co-owners on other machines add their signatures with [Cosign].
	Keys []PrivateKey
}

// Public returns the account ID.
func (k AccountKeys) Public() crypto.PublicKey { return k.Account }

// toAccountKeys converts any PrivateKey to AccountKeys. It also returns the public key of the first signer.
func toAccountKeys(key PrivateKey) (keys AccountKeys, first ed25519.PublicKey, err error) {
	keys, several := key.(AccountKeys)
	if !several {
		keys.Keys = []PrivateKey{key}
	}
	if len(keys.Keys) == 0 || several && len(keys.Account) != ed25519.PublicKeySize {
		return keys, nil, fmt.Errorf("AccountKeys requires an account ID and at least one key: %w", ErrBadMessage)
	}
	signer, err := newKeySigner(keys.Keys[0])
	if !several {
		keys.Account = signer.public
	}
	return keys, signer.public, err
}

// sign signs payload with every key and returns the transaction.
func (k AccountKeys) sign(payload []byte) (tx *block.Tx, err error) {
	signer, err := newKeySigner(k.Keys[0])
	if err != nil {
		return nil, err
	}
	tx = &block.Tx{Payload: payload}
	if tx.Signature, err = signer.sign(payload); err != nil {
		return nil, err
	}
	for _, key := range k.Keys[1:] {
		if tx, err = Cosign(tx, key); err != nil {
			return nil, err
		}
	}
	return tx, nil
}

// Cosign returns a copy of tx with an additional signature by key. The transaction hash does not change. If key has
// already signed, tx is returned as is. The error is [ErrBadMessage], or the error from a [crypto.Signer].
func Cosign(tx *block.Tx, key PrivateKey) (*block.Tx, error) {
	signer, err := newKeySigner(key)
	if err != nil {
		return nil, err
	}
	if signer.hasSigned(tx) {
		return tx, nil
	}
	if len(tx.Signatures) == block.MaxTxSignatures {
		return nil, fmt.Errorf("a transaction can have at most %d signatures: %w", block.MaxTxSignatures, ErrBadMessage)
	}
	own := block.KeySignature{PublicKey: block.Key(signer.public)}
	if own.Signature, err = signer.sign(tx.Payload); err != nil {
		return nil, err
	}
	return &block.Tx{Payload: tx.Payload, Signature: tx.Signature, Signatures: append(slices.Clip(tx.Signatures), own)},
		nil
}
