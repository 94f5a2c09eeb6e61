package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/progress"
)

// This file recognizes payments that several clusters have executed, because clients repeat them after a rollback. The
// restored state cannot do this: it shows that a nonce is used, but not which transaction used it.

// txStatus tells the operator what a rollback means for a transaction in an undone block.
type txStatus string

const (
	statusUndone    txStatus = "undone"     // the restored chain does not contain it
	statusSystem    txStatus = "system"     // an upgrade step, key rotation, timer or oracle response
	statusKeyUsed   txStatus = "key_used"   // the restored chain has canceled its key, or used it for other messages
	statusMaybeKept txStatus = "maybe_kept" // it may be in a restored block that cannot be read
	statusRepeated  txStatus = "repeated"   // the restored chain or the list already contains it, so it is omitted
)

// txIdentity identifies a transaction across the chains of several clusters.
type txIdentity struct {
	// payment is the transaction's hash. With an idempotency key, it covers only the account, the key and the messages,
	// because the sender signs such a transaction again for every retry.
	payment block.Hash
	// key covers the account and the idempotency key. It is zero if there is no key.
	key    block.Hash
	system bool
}

// identifyTx returns the identity of a transaction of any application version. A forged block may contain a malformed
// payload, which is identified by its hash.
func identifyTx(tx *block.Tx) txIdentity {
	var payload struct {
		PublicKey      chain.PublicKey `json:"public_key"`
		Account        chain.PublicKey `json:"account"`
		IdempotencyKey string          `json:"idempotency_key"`
		Messages       json.RawMessage `json:"messages"`
	}
	var first [1]map[string]json.RawMessage // a struct would also match an application's field "Type"
	var typ string
	id := txIdentity{payment: tx.Hash()}
	if json.Unmarshal(tx.Payload, &payload) != nil || json.Unmarshal(payload.Messages, &first) != nil ||
		json.Unmarshal(first[0]["type"], &typ) != nil {
		return id
	}
	if payload.IdempotencyKey == "" {
		id.system = slices.Contains(systemTypes, typ)
	} else if digest, err := chain.MessagesDigest(payload.Messages); err == nil {
		id.key = sha256.Sum256(chain.KeyRecordKey(cmp.Or(payload.Account, payload.PublicKey), payload.IdempotencyKey))
		id.payment = sha256.Sum256(slices.Concat(id.key[:], digest[:]))
	}
	return id
}

var systemTypes = []string{
	chain.ProposeUpgrade, chain.CancelUpgrade, chain.ConfirmUpgrade, chain.InitiateUpgrade, chain.ActivateUpgrade,
	chain.RotateProcessor, chain.OracleResponses, chain.RunTimer,
}

// undoneFilter assigns a status to each transaction in the undone blocks.
type undoneFilter struct {
	// seen contains the restored and the listed payments, and the restored idempotency keys. It is nil if only one
	// chain is listed, because a chain never repeats a payment.
	seen *hashSet
	// unread is set if some restored blocks are missing from seen.
	unread bool
}

// addRestored records the transactions in the given restored blocks, and returns the heights that it could not read.
func (f *undoneFilter) addRestored(ctx context.Context, selected *Restore, first, last block.Height,
) (heightRanges, error) {
	return selected.eachBlock(ctx, first, last, func(b *block.Block) error {
		progress.Reportf(ctx, "reading the restored transactions: block %d of %d", b.Header.Height, last)
		for _, tx := range b.Txs {
			id := identifyTx(tx)
			_, err := f.seen.add(id.payment)
			if err == nil && id.key != (block.Hash{}) {
				_, err = f.seen.add(id.key)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// classify returns the status of the next transaction in the list.
func (f *undoneFilter) classify(tx *block.Tx) (txStatus, error) {
	id := identifyTx(tx)
	switch {
	case id.system:
		return statusSystem, nil
	case f.seen == nil:
		return statusUndone, nil
	}
	if repeated, err := f.seen.add(id.payment); err != nil || repeated {
		return statusRepeated, err
	}
	if id.key != (block.Hash{}) {
		if _, used, err := f.seen.find(id.key); err != nil || used {
			return statusKeyUsed, err
		}
	}
	if f.unread {
		return statusMaybeKept, nil
	}
	return statusUndone, nil
}
