package statemachine

import (
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// accountKeyMessage is a [chain.KeyMessage] that the executor can apply.
type accountKeyMessage chain.KeyMessage

func decodeKeyMessage(typ string, f *chain.Fields) (*accountKeyMessage, error) {
	m := &accountKeyMessage{Type: typ}
	if typ != chain.SetThreshold {
		m.PublicKey = f.PublicKey("public_key")
	}
	if typ == chain.SetThreshold || f.Has("threshold") {
		n := f.Uint64("threshold")
		if n < 1 || n > chain.MaxAccountKeys {
			f.Fail("threshold", fmt.Sprintf("must be between 1 and %d", chain.MaxAccountKeys))
		}
		m.Threshold = int(n)
	}
	return m, f.Err()
}

// keysOf returns the account's keys, sorted. Until the keys are changed, the account ID is the only key.
func (a *account) keysOf(id chain.PublicKey) chain.SignerSet {
	if a.keys == nil {
		return chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{id}}
	}
	return cloneSigners(a.keys)
}

func (m *accountKeyMessage) execute(r *execution, ctx *callContext) error {
	id := ctx.tx.sender
	now, err := r.params()
	if err != nil {
		return err
	}
	hasRole := id == now.processor || slices.Contains(now.listeners.PublicKeys, id) ||
		slices.Contains(now.approvers.PublicKeys, id)
	for i, module := range r.overlay.modules {
		hasRole = hasRole || module.HasRole(Host{ctx: ctx, module: i}, id)
	}
	if hasRole {
		return errors.New("this account has a role in the chain, so its key can only be replaced by a key rotation")
	}
	cell, err := r.overlay.account(id)
	if err != nil {
		return err
	}
	keys := cell.account.keysOf(id)
	if err := m.apply(&keys, slices.ContainsFunc(r.overlay.modules, activeModule.Wallets)); err != nil {
		return err
	}
	if keys.Quorum > len(keys.PublicKeys) {
		return fmt.Errorf("the account would be locked: its threshold (%d) would exceed its number of keys (%d)",
			keys.Quorum,
			len(keys.PublicKeys))
	}
	changed := r.overlay.mutableAccount(cell)
	changed.keys = &keys
	if len(keys.PublicKeys) == 1 && keys.PublicKeys[0] == id {
		changed.keys = nil
	}
	return nil
}

// apply applies the message to a sorted key set. wallets is true if Ethereum wallets can sign on this chain (PROTOCOL
// B12).
func (m *accountKeyMessage) apply(keys *chain.SignerSet, wallets bool) error {
	i, has := slices.BinarySearchFunc(keys.PublicKeys, m.PublicKey, chain.PublicKey.Compare)
	_, wallet := m.PublicKey.EVMAddress()
	switch {
	case m.Type == chain.SetThreshold:
	case m.Type == chain.RemoveKey && !has:
		return fmt.Errorf("%s is not a key of this account", m.PublicKey)
	case m.Type == chain.RemoveKey:
		keys.PublicKeys = slices.Delete(keys.PublicKeys, i, i+1)
	case has:
		return fmt.Errorf("%s is already a key of this account", m.PublicKey)
	case len(keys.PublicKeys) == chain.MaxAccountKeys:
		return fmt.Errorf("an account can have at most %d keys", chain.MaxAccountKeys)
	case wallet && !wallets:
		return appdef.ErrNoWallets
	case !wallet && !block.IsOnCurve(m.PublicKey):
		return fmt.Errorf("%s is not a valid Ed25519 key", m.PublicKey)
	default:
		keys.PublicKeys = slices.Insert(keys.PublicKeys, i, m.PublicKey)
	}
	if m.Threshold > 0 {
		keys.Quorum = m.Threshold
	}
	return nil
}

// signersOf returns the keys that claim to have signed raw, without verifying the signatures. own is the payload's
// "public_key" field. It returns nil in the common case that the only signer is the account ID itself.
func signersOf(raw *block.Tx, own, account chain.PublicKey) (signers []chain.PublicKey, fault *TxError) {
	if len(raw.Signatures) == 0 && own == account {
		return nil, nil
	}
	if len(raw.Signatures) > block.MaxTxSignatures {
		return nil, txErrorf(Malformed, "transaction has %d signatures, the limit is %d", len(raw.Signatures),
			block.MaxTxSignatures)
	}
	if len(raw.Signatures) == 0 || !raw.Signature.IsZero() {
		signers = append(signers, own)
	}
	for _, s := range raw.Signatures {
		if slices.Contains(signers, chain.PublicKey(s.PublicKey)) {
			return nil, txErrorf(Malformed, "key %s has signed twice", s.PublicKey)
		}
		signers = append(signers, chain.PublicKey(s.PublicKey))
	}
	if i := slices.IndexFunc(signers, func(k chain.PublicKey) bool { return !block.IsSafeKey(k) }); i >= 0 {
		return nil, txErrorf(BadSignature, "signer %s is %s", signers[i], chain.ErrUnsafeKey)
	}
	return signers, nil
}

// appendChecks appends one signature check to checks for each signature of the transaction.
func (t *Tx) appendChecks(checks []block.Check) []block.Check {
	if len(t.signers) != len(t.raw.Signatures) || t.signers == nil {
		own := t.sender
		if t.signers != nil {
			own = t.signers[0]
		}
		checks = append(checks, block.Check{Key: own, Payload: t.raw.Payload, Signature: t.raw.Signature})
	}
	for _, s := range t.raw.Signatures {
		checks = append(checks, block.Check{Key: s.PublicKey, Payload: t.raw.Payload, Signature: s.Signature})
	}
	return checks
}

// authorize returns nil if the signers of tx may act for this account: each of them must be a key of the account, and
// together they must meet its threshold (internals/keys.md K7). Otherwise it returns the reason.
func (a *account) authorize(tx *Tx) *TxError {
	signers := tx.signers
	if signers == nil {
		if a.keys == nil {
			return nil
		}
		signers = []chain.PublicKey{tx.sender}
	}
	keys := a.keysOf(tx.sender)
	for _, k := range signers {
		if !slices.Contains(keys.PublicKeys, k) {
			return txErrorf(BadSignature, "%s is not a key of account %s", k, tx.sender)
		}
	}
	if len(signers) < keys.Quorum {
		return txErrorf(BadSignature, "account %s needs %d signatures, but the transaction has %d", tx.sender,
			keys.Quorum, len(signers))
	}
	return nil
}

// CheckSender returns the next nonce of the account that sends tx. If the nonce of tx is still unused, it also checks
// that the signers may act for the account, and returns a fault if they may not.
func (s *State) CheckSender(tx *Tx) (next uint64, fault *TxError, err error) {
	a, err := readAccountParts(s.tree, tx.sender, false)
	if err != nil || tx.nonce < a.nonce {
		return a.nonce, nil, err
	}
	return a.nonce, a.authorize(tx), nil
}
