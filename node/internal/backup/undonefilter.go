package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/progress"
)

// This file recognizes payments that several clusters have executed, because clients repeat them after a rollback. The
// restored state cannot do this: it shows that a nonce is used, but not which transaction used it.

// txStatus tells the operator what a rollback means for a transaction in an undone block.
type txStatus string

const (
	statusUndone   txStatus = "undone"   // the restored chain does not contain it
	statusSystem   txStatus = "system"   // an upgrade step, key rotation, timer or oracle response
	statusBridge   txStatus = "bridge"   // it affected a bridge, whose external payouts are never undone
	statusKeyUsed  txStatus = "key_used" // a cluster has canceled its key, or the restored chain has used the key
	statusRepeated txStatus = "repeated" // the restored chain or the list already contains it, so it is omitted
	// statusMaybeRepeated marks a transaction that may repeat a restored or already listed payment: either they have
	// the same account and messages and no idempotency keys to tell them apart, or some restored blocks cannot be read.
	statusMaybeRepeated txStatus = "maybe_repeated"
)

// txIdentity identifies a transaction across the chains of several clusters.
type txIdentity struct {
	// payment is the transaction's hash. With an idempotency key, it covers only the account, the key and the messages,
	// because the sender signs such a transaction again for every retry.
	payment block.Hash
	// key covers the account and the idempotency key. It is zero if there is no key.
	key block.Hash
	// content covers the account and the messages.
	content block.Hash
	system  bool
	// cancels is set if the transaction cancels its idempotency key.
	cancels bool
}

// canceledKey returns the set element which says that an undone block cancels this transaction's idempotency key.
func (id txIdentity) canceledKey() block.Hash { return sha256.Sum256(id.key[:]) }

// contentIn returns the set element which says that a part of the list contains this transaction's content, with or
// without an idempotency key. The restored blocks count as part 0, which continues their chain.
func (id txIdentity) contentIn(part int, keyed bool) block.Hash {
	return sha256.Sum256(fmt.Append(nil, id.content, part, keyed))
}

func (id txIdentity) isKeyed() bool { return id.key != block.Hash{} }

// identifyTx returns the identity of a transaction of any application version. A forged block may contain a malformed
// payload, which is identified by its hash.
func identifyTx(tx *block.Tx) txIdentity {
	var payload struct {
		PublicKey      chain.PublicKey `json:"public_key"`
		Account        chain.PublicKey `json:"account"`
		IdempotencyKey string          `json:"idempotency_key"`
		Messages       json.RawMessage `json:"messages"`
	}
	var first [2]map[string]json.RawMessage // a struct would also match an application's field "Type"
	var typ string
	id := txIdentity{payment: tx.Hash()}
	if json.Unmarshal(tx.Payload, &payload) != nil || json.Unmarshal(payload.Messages, &first) != nil ||
		json.Unmarshal(first[0]["type"], &typ) != nil {
		return id
	}
	digest, err := chain.MessagesDigest(payload.Messages)
	account := cmp.Or(payload.Account, payload.PublicKey)
	id.content = sha256.Sum256(slices.Concat(account[:], digest[:]))
	if payload.IdempotencyKey == "" {
		id.system = slices.Contains(systemTypes, typ)
	} else if err == nil {
		id.key = sha256.Sum256(chain.KeyRecordKey(account, payload.IdempotencyKey))
		id.payment = sha256.Sum256(slices.Concat(id.key[:], digest[:]))
		id.cancels = typ == chain.Noop && first[1] == nil
	}
	return id
}

var systemTypes = []string{
	chain.ProposeUpgrade, chain.CancelUpgrade, chain.ConfirmUpgrade, chain.InitiateUpgrade, chain.ActivateUpgrade,
	chain.RotateProcessor, chain.OracleResponses, chain.RunTimer,
}

// findBridgeTxs returns the indexes of a block's transactions that affected a bridge. Only the events show this,
// because any handler can open a withdrawal. events may be nil.
func findBridgeTxs(events *block.Events) map[int]bool {
	if events == nil {
		return nil
	}
	found := map[int]bool{}
	for _, e := range events.List {
		if strings.HasPrefix(e.Type, "bridge.") {
			found[int(e.Tx)] = true
		}
	}
	return found
}

// undoneFilter assigns a status to each transaction in the undone blocks.
type undoneFilter struct {
	// seen contains the restored and the listed payments with their content, and the restored and the canceled
	// idempotency keys. It is nil if only one chain is listed, because a chain never repeats a payment or a key.
	seen *hashSet
	// unread is set if some restored blocks are missing from seen.
	unread bool
	// part is the index of the part that is being listed.
	part int
}

// addRestored records the transactions in the given restored blocks, and returns the heights that it could not read.
func (f *undoneFilter) addRestored(ctx context.Context, selected *Restore, first, last block.Height,
) (heightRanges, error) {
	return selected.eachBlock(ctx, first, last, func(b block.Final) error {
		progress.Reportf(ctx, "reading the restored transactions: block %d of %d", b.Block.Header.Height, last)
		for _, tx := range b.Block.Txs {
			id := identifyTx(tx)
			_, err := f.add(id)
			if err == nil && id.isKeyed() {
				_, err = f.seen.add(id.key)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// addCancellations records the idempotency keys that the undone blocks cancel. This requires a separate pass, because a
// payment is listed before a later cluster's cancellation. Unreadable blocks are reported when their part is listed.
func (f *undoneFilter) addCancellations(ctx context.Context, parts []*undonePart) error {
	for _, p := range parts {
		if p.chain == nil {
			continue
		}
		_, err := p.chain.eachBlock(ctx, p.First, p.Last, func(b block.Final) error {
			progress.Reportf(ctx, "looking for canceled payments: block %d of %d", b.Block.Header.Height, p.Last)
			for _, tx := range b.Block.Txs {
				if id := identifyTx(tx); id.cancels {
					if _, err := f.seen.add(id.canceledKey()); err != nil {
						return err
					}
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// add records a payment, and reports whether it was already recorded.
func (f *undoneFilter) add(id txIdentity) (bool, error) {
	if _, err := f.seen.add(id.contentIn(f.part, id.isKeyed())); err != nil {
		return false, err
	}
	return f.seen.add(id.payment)
}

// isKeyUsed reports whether the restored chain has used a transaction's idempotency key, or an undone block has
// canceled its payment. The cancellation itself is safe to repeat.
func (f *undoneFilter) isKeyUsed(id txIdentity) (bool, error) {
	_, used, err := f.seen.find(id.key)
	if err == nil && !used && !id.cancels {
		_, used, err = f.seen.find(id.canceledKey())
	}
	return used, err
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
	if repeated, err := f.add(id); err != nil || repeated {
		return statusRepeated, err
	}
	if id.isKeyed() {
		if used, err := f.isKeyUsed(id); err != nil || used {
			return statusKeyUsed, err
		}
	}
	for earlier := range f.part {
		_, similar, err := f.seen.find(id.contentIn(earlier, false))
		if err == nil && !similar && !id.isKeyed() { // two different keys are two payments
			_, similar, err = f.seen.find(id.contentIn(earlier, true))
		}
		if err != nil || similar || f.unread {
			return statusMaybeRepeated, err
		}
	}
	return statusUndone, nil
}
