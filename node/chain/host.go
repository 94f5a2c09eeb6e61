package chain

import (
	"errors"
	"math"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/codec"
)

// Host is the chain as a [Module] sees it during a block. No App gets one, because it can create any asset. It is valid
// until the call that has received it returns.
//
// An error of the store ends the execution of the block, whatever the module does with it.
type Host struct {
	ctx       *Context
	execution *execution // nil in a call of the App
	module    int        // the index in the modules of the overlay
}

// Get returns the value of a key of the whole state, and false if there is none. The value must not be modified.
func (h Host) Get(key []byte) ([]byte, bool, error) { return h.ctx.overlay.get(key) }

// Set stores a value without copying it. Nil deletes the key.
func (h Host) Set(key, value []byte) error { return h.ctx.overlay.set(key, value) }

// Walk calls fn for each entry whose key has a prefix, in byte order, until fn returns false. fn may change entries.
func (h Host) Walk(prefix []byte, fn func(key string, value []byte) bool) error {
	return h.ctx.overlay.walk(prefix, codec.PrefixEnd(prefix), fn)
}

// Fail records that the state is malformed, so that the block cannot be executed. It returns err.
func (h Host) Fail(err error) error { return h.ctx.overlay.fail(err) }

// Err returns the first error of the store or of Fail in this block.
func (h Host) Err() error { return h.ctx.overlay.err }

// ParentParams returns the result of [Module.Params] after the block before this one.
func (h Host) ParentParams() any { return h.ctx.overlay.modules[h.module].params }

// Params returns the result of [Module.Params] with the changes of this block. Only a [ModuleMessage] may call it.
func (h Host) Params() (any, error) {
	p, err := h.execution.params()
	if err != nil {
		return nil, err
	}
	decoded, err := p.module(h.ctx.overlay.modules[h.module].Module, h.Get)
	if err != nil {
		return nil, h.Fail(err)
	}
	return decoded, nil
}

// SetParam is Set for a key that [Module.Params] reads. Only a [ModuleMessage] may call it.
func (h Host) SetParam(key string, value []byte) error { return h.execution.setParam(key, value) }

// SetSigners replaces the listeners and the approvers, who also confirm upgrades. Only a [ModuleMessage] may call it.
func (h Host) SetSigners(listeners, approvers *SignerSet) error {
	return errors.Join(h.SetParam(keyListeners, listeners.Encode()), h.SetParam(keyApprovers, approvers.Encode()))
}

// Height returns the height of the block.
func (h Host) Height() block.Height { return h.ctx.height }

// TimeMs returns the time of the block in Unix milliseconds.
func (h Host) TimeMs() int64 { return h.ctx.timeMs }

// Tx returns the transaction. It is nil in block 0.
func (h Host) Tx() *Tx { return h.ctx.tx }

// Transfer is [Context.Transfer] without the limits of an App. event is [EventTransfer] or [EventFee].
func (h Host) Transfer(event string, from, to PublicKey, asset string, amount Amount) error {
	return h.ctx.transfer(event, from, to, asset, amount)
}

// Mint is [Context.Mint] without the checks of modules.
func (h Host) Mint(to PublicKey, asset string, amount Amount) error {
	return h.ctx.mint(to, asset, amount)
}

// Burn is [Context.Burn] without the checks of modules.
func (h Host) Burn(from PublicKey, asset string, amount Amount) error {
	return h.ctx.burn(from, asset, amount)
}

// CheckFunds returns [ErrInsufficientFunds] unless an account holds an amount.
func (h Host) CheckFunds(of PublicKey, asset string, amount Amount) error {
	cell, err := h.ctx.overlay.account(of)
	if err == nil {
		_, err = cell.account.without(asset, amount)
	}
	return err
}

// CanReceive reports whether an account has room for an amount.
func (h Host) CanReceive(to PublicKey, asset string, amount Amount) (bool, error) {
	cell, err := h.ctx.overlay.account(to)
	if err != nil {
		return false, err
	}
	_, err = cell.account.with(asset, amount)
	return err == nil, nil
}

// Supply returns the total of an asset in all accounts, and false if the asset does not exist.
func (h Host) Supply(asset string) (total Amount, exists bool, err error) {
	cell, err := h.ctx.overlay.supply(asset)
	if err != nil {
		return Amount{}, false, err
	}
	return decodeSupply(cell.value), cell.value != nil, nil
}

// Emit adds an event with the JSON of fields. The limits of an App's events do not apply.
func (h Host) Emit(typ string, fields any) { h.ctx.emitOwn(typ, fields) }

// RoomForMovement returns [ErrBadEvent] if the transaction has too many events for another change of balances.
func (h Host) RoomForMovement() error { return h.ctx.roomForMovement() }

// Charge counts work that takes as long as so many accesses to the state. That fills the block, and leaves the limit of
// the transaction as it is, unless [Context.Try] rolls the work back.
func (h Host) Charge(accesses int) {
	o := h.ctx.overlay
	o.accesses += accesses
	if o.accessEnd < math.MaxInt {
		o.accessEnd += accesses
	}
}
