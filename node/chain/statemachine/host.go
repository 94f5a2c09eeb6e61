package statemachine

import (
	"errors"
	"math"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// Host is the interface through which a [chain.Module] accesses the chain while a block executes. Apps never receive a
// Host, because it can mint any asset. It is valid only until the call that received it returns.
//
// A storage error aborts the execution of the block, even if the module ignores it.
type Host struct {
	ctx       *callContext
	execution *execution // nil if the module was called by the App
	module    int        // index into overlay.modules
	position  int
}

// Get returns the value stored under key, or false if the key does not exist. Keys are not restricted to a namespace.
// The value must not be modified.
func (h Host) Get(key []byte) ([]byte, bool, error) { return h.ctx.overlay.get(key) }

// Set stores value under key without copying it. A nil value deletes the key.
func (h Host) Set(key, value []byte) error { return h.ctx.overlay.set(key, value) }

// Walk calls fn for each entry whose key starts with prefix, in byte order, until fn returns false. fn may modify the
// state.
func (h Host) Walk(prefix []byte, fn func(key string, value []byte) bool) error {
	return h.ctx.overlay.walk(prefix, codec.PrefixEnd(prefix), fn)
}

// Fail records that the state is malformed, which aborts the execution of the block. It returns err.
func (h Host) Fail(err error) error { return h.ctx.overlay.fail(err) }

// Err returns the first storage error, or error passed to Fail, in this block.
func (h Host) Err() error { return h.ctx.overlay.err }

// ParentParams returns the result of [Rules.Params] as of the previous block.
func (h Host) ParentParams() any { return h.ctx.overlay.modules[h.module].params }

// Params returns the result of [Rules.Params], including changes made in the current block. Only a [ModuleMessage]
// may call it.
func (h Host) Params() (any, error) {
	p, err := h.execution.params()
	if err != nil {
		return nil, err
	}
	decoded, err := p.module(h.ctx.overlay.modules[h.module].Rules, h.Get)
	if err != nil {
		return nil, h.Fail(err)
	}
	return decoded, nil
}

// SetParam is like Set, for keys that [Rules.Params] reads. It invalidates the cached parameters. Only a
// [ModuleMessage] may call it.
func (h Host) SetParam(key string, value []byte) error { return h.execution.setParam(key, value) }

// SetSigners replaces the listeners and the approvers, who also confirm upgrades. Only a [ModuleMessage] may call it.
func (h Host) SetSigners(listeners, approvers *chain.SignerSet) error {
	return errors.Join(h.SetParam(keyListeners, encodeSigners(listeners)),
		h.SetParam(keyApprovers, encodeSigners(approvers)))
}

// Height returns the height of the block.
func (h Host) Height() block.Height { return h.ctx.height }

// Tx returns the transaction. It is nil in block 0.
func (h Host) Tx() *Tx { return h.ctx.tx }

// Position returns the number of module messages that precede the current [ModuleMessage] in its transaction.
func (h Host) Position() int { return h.position }

// Transfer is like [chain.Context.Transfer], but exempt from the limits that apply to an App. event is
// [chain.EventTransfer] or [chain.EventFee].
func (h Host) Transfer(event string, from, to chain.PublicKey, asset string, amount chain.Amount) error {
	return h.ctx.transfer(event, from, to, asset, amount)
}

// Mint is like [chain.Context.Mint], but skips [Rules.CheckSupply], so it can mint any asset.
func (h Host) Mint(to chain.PublicKey, asset string, amount chain.Amount) error {
	return h.ctx.mint(to, asset, amount)
}

// Burn is like [chain.Context.Burn], but skips [Rules.CheckSupply], so it can burn any asset.
func (h Host) Burn(from chain.PublicKey, asset string, amount chain.Amount) error {
	return h.ctx.burn(from, asset, amount)
}

// CheckFunds returns [chain.ErrInsufficientFunds] if the account holds less than amount.
func (h Host) CheckFunds(of chain.PublicKey, asset string, amount chain.Amount) error {
	cell, err := h.ctx.overlay.account(of)
	if err == nil {
		_, err = cell.account.balanceAfterDebit(asset, amount)
	}
	return err
}

// CanReceive reports whether amount can be credited to the account without overflowing its balance or exceeding its
// limit on distinct assets.
func (h Host) CanReceive(to chain.PublicKey, asset string, amount chain.Amount) (bool, error) {
	cell, err := h.ctx.overlay.account(to)
	if err != nil {
		return false, err
	}
	_, err = cell.account.balanceAfterCredit(asset, amount)
	return err == nil, nil
}

// Supply returns the total amount of an asset across all accounts. exists is false if the asset does not exist.
func (h Host) Supply(asset string) (total chain.Amount, exists bool, err error) {
	cell, err := h.ctx.overlay.supplyCell(asset)
	if err != nil {
		return chain.Amount{}, false, err
	}
	return decodeSupply(cell.value), cell.value != nil, nil
}

// Emit emits an event with the JSON encoding of fields. The limits on an App's events do not apply.
func (h Host) Emit(typ string, fields any) { h.ctx.emitBuiltin(typ, fields) }

// CheckMovementLimit returns [chain.ErrBadEvent] if one more balance change could exceed the transaction's event size
// limit.
func (h Host) CheckMovementLimit() error { return h.ctx.checkMovementLimit() }

// Charge accounts for module work that takes about as long as the given number of state accesses. The work counts
// towards filling the block. It does not count towards the transaction's access limit, unless [chain.Context.Try] rolls
// it back.
func (h Host) Charge(accesses int) {
	o := h.ctx.overlay
	o.accesses += accesses
	if o.accessEnd < math.MaxInt {
		o.accessEnd += accesses
	}
}
