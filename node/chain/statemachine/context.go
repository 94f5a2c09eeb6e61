package statemachine

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// View returns a Reader for the named App's part of this state. Each goroutine needs its own Reader.
func (s *State) View(app string) chain.Reader { return s.view(app).reader() }

func (s *State) view(app string) *callContext {
	o := newOverlay(s.tree)
	o.readOnly = true
	return &callContext{overlay: o, app: app, height: s.height, timeMs: s.timeMs}
}

// callContext implements the methods of [chain.Context] for one call into an App.
type callContext struct {
	forApp  chain.Context // see public
	overlay *overlay
	app     string
	tx      *Tx // nil outside of transactions
	txIndex uint32
	loads   *oracleState // oracle requests; nil except in client transactions
	height  block.Height
	timeMs  int64
	dueMs   int64 // scheduled time of the running message, see ScheduledTime

	moduleMessages int // the number of module messages that the transaction has executed
}

// public returns the Context that the App receives. It is part of c, which saves an allocation per transaction.
func (c *callContext) public() *chain.Context {
	c.forApp = internals.NewContext(c)
	return &c.forApp
}

// reader returns a Reader through which the App cannot reach the write methods.
func (c *callContext) reader() chain.Reader { return internals.ReadOnly(c.public()) }

// Fail implements [appdef.Environment].
func (c *callContext) Fail(err error) { c.overlay.fatal = cmp.Or(c.overlay.fatal, err) }

// RefusesOrder implements [appdef.Environment].
func (c *callContext) RefusesOrder(o appdef.MapOrder) bool { return c.overlay.probe.refuses(o) }

// Sender implements [chain.Context.Sender].
func (c *callContext) Sender() chain.PublicKey {
	if c.tx == nil {
		return chain.PublicKey{}
	}
	return c.tx.sender
}

// Signers implements [chain.Context.Signers].
func (c *callContext) Signers() []chain.PublicKey {
	switch {
	case c.tx == nil || c.tx.raw == nil:
		return nil
	case c.tx.signers == nil:
		return []chain.PublicKey{c.tx.sender}
	}
	return slices.Clone(c.tx.signers)
}

// TxHash implements [chain.Context.TxHash].
func (c *callContext) TxHash() block.Hash {
	if c.tx == nil {
		return block.Hash{}
	}
	return c.tx.hash
}

// IdempotencyKey implements [chain.Context.IdempotencyKey].
func (c *callContext) IdempotencyKey() string {
	if c.tx == nil {
		return ""
	}
	return c.tx.idempotencyKey
}

// Height implements [chain.Context.Height].
func (c *callContext) Height() block.Height { return c.height }

// TimeMs implements [chain.Context.TimeMs].
func (c *callContext) TimeMs() int64 { return c.timeMs }

// Time implements [chain.Context.Time].
func (c *callContext) Time() time.Time { return time.UnixMilli(c.timeMs).UTC() }

// Get implements [chain.Context.Get].
func (c *callContext) Get(key []byte) ([]byte, bool, error) {
	v, ok, err := c.GetShared(key)
	return bytes.Clone(v), ok, err
}

// GetShared implements [appdef.Environment].
func (c *callContext) GetShared(key []byte) ([]byte, bool, error) {
	c.overlay.beginContextCall()
	k := appdef.AppKey(c.app, key)
	v, ok, err := c.overlay.get(k)
	c.overlay.chargeRead(len(k) + len(v))
	c.overlay.endContextCall()
	return v, ok, err
}

// Range implements [chain.Context.Range].
func (c *callContext) Range(from, to []byte, fn func(key, value []byte) bool) error {
	return c.walk(from, to, false, fn)
}

// RangeReverse implements [chain.Context.RangeReverse].
func (c *callContext) RangeReverse(from, to []byte, fn func(key, value []byte) bool) error {
	return c.walk(from, to, true, fn)
}

func (c *callContext) walk(from, to []byte, back bool, fn func(key, value []byte) bool) error {
	o, prefix := c.overlay, len(appdef.AppKey(c.app, nil))
	end := appdef.AppKey(c.app, to)
	if to == nil {
		end[prefix-1]++ // sorts after every key of the App
	}
	o.beginContextCall()
	o.chargeRead(len(from) + len(to))
	r := keyRange{from: rangeBound(appdef.AppKey(c.app, from)), to: rangeBound(end), reverse: back}
	err := o.walkRange(r, func(key string, value []byte) bool {
		o.chargeRead(len(key) + len(value))
		o.endContextCall() // fn is application code, so its panics are the App's
		o.chargeAccess()
		more := fn([]byte(key[prefix:]), append(make([]byte, 0, len(value)), value...))
		o.abortIfCanceled() // check for cancellation before reading the next entry
		o.setInContextCall(true)
		return more
	})
	o.endContextCall()
	return err
}

// Set implements [chain.Context.Set].
func (c *callContext) Set(key, value []byte) error {
	k := appdef.AppKey(c.app, key)
	if longest := merkle.MaxKeyBytes - (len(k) - len(key)); len(key) == 0 || len(key) > longest {
		return fmt.Errorf("%w: the key has %d bytes, expected 1 to %d", chain.ErrEntrySize, len(key), longest)
	}
	if len(value) > merkle.MaxValueBytes {
		return fmt.Errorf("%w: the value has %d bytes, and the limit is %d", chain.ErrEntrySize, len(value),
			merkle.MaxValueBytes)
	}
	return c.set(k, append(make([]byte, 0, len(value)), value...))
}

// Delete implements [chain.Context.Delete].
func (c *callContext) Delete(key []byte) error { return c.set(appdef.AppKey(c.app, key), nil) }

func (c *callContext) set(key, value []byte) error {
	c.overlay.beginContextCall()
	cell, err := c.overlay.entry(key)
	if err == nil {
		c.overlay.chargeRead(len(key) + len(cell.value))
		c.overlay.write(cell, value)
	}
	c.overlay.endContextCall()
	return err
}
