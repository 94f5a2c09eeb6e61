package chain

import (
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// Reader provides read-only access to an App's state. It is not safe for concurrent use.
type Reader interface {
	// Get returns a copy of the value stored under key. ok is false if the key does not exist.
	Get(key []byte) (value []byte, ok bool, err error)
	// Range calls fn for each of the App's entries with from <= key < to, in ascending byte order, until fn returns
	// false. If to is nil, the range has no upper bound. fn may retain key and value.
	Range(from, to []byte, fn func(key, value []byte) bool) error
	// RangeReverse is like Range, but iterates in descending order, starting with the greatest key below to.
	RangeReverse(from, to []byte, fn func(key, value []byte) bool) error
	// Balance returns an account's balance of an asset. It returns zero for an unknown account or asset.
	Balance(of PublicKey, asset string) (Amount, error)
	// Supply returns the total amount of an asset across all accounts. exists is false if the asset does not exist.
	Supply(asset string) (total Amount, exists bool, err error)
	// Height and TimeMs return the height and the timestamp (in Unix milliseconds) of the block being executed.
	// Outside of block execution, for example in a query, they describe the latest block applied to the state.
	Height() block.Height
	TimeMs() int64
	// Time returns TimeMs as a time.Time in UTC.
	Time() time.Time
}

// Context gives an App access to the state and the current transaction for the duration of one call. It is not safe
// for concurrent use.
//
// Besides the errors that they document, its methods can return storage errors, which mean that this node failed to
// read its state. The App must return those errors unchanged.
type Context struct {
	env appdef.Environment[PublicKey, Amount, Timer]
}

var _ Reader = (*Context)(nil)

// Sender returns the account that signed the transaction. For a scheduled message, it returns the sender of the
// transaction that called [Context.Schedule]. In Genesis and in migrations it returns the zero key.
func (c *Context) Sender() PublicKey { return c.env.Sender() }

// Signers returns the keys that signed the transaction. The chain has already verified that they belong to the
// sender's account and meet its threshold. Signers returns nil outside of a client transaction.
func (c *Context) Signers() []PublicKey { return c.env.Signers() }

// TxHash returns the hash of the current transaction, which can serve as an ID for an object that the transaction
// creates. In Genesis and in migrations it returns the zero hash.
func (c *Context) TxHash() block.Hash { return c.env.TxHash() }

// IdempotencyKey returns the idempotency key of the current transaction. If the transaction succeeds, its sender can
// never use the key again, so the sender and the key together can serve as the ID of an order. IdempotencyKey returns
// "" if the transaction has no key, and outside of a client transaction, for example in a scheduled message.
func (c *Context) IdempotencyKey() string { return c.env.IdempotencyKey() }

// Height returns the height of the block being executed.
func (c *Context) Height() block.Height { return c.env.Height() }

// TimeMs returns the timestamp of the block being executed, in Unix milliseconds. Block time never decreases, but
// consecutive blocks may have the same timestamp. A minority of nodes with wrong clocks cannot push it more than 5 s
// ahead of real time. It can lag behind real time, and it advances only when there are transactions or scheduled
// messages. Rule T5 in internals/transactions.md states what this guarantees for deadlines.
func (c *Context) TimeMs() int64 { return c.env.TimeMs() }

// Time returns [Context.TimeMs] as a time.Time in UTC. Use it instead of time.UnixMilli, whose result depends on the
// machine's time zone.
func (c *Context) Time() time.Time { return c.env.Time() }

// Get returns a copy of the value stored under key, or false if the key does not exist. Any error is a storage error,
// which the App must return unchanged.
func (c *Context) Get(key []byte) ([]byte, bool, error) { return c.env.Get(key) }

// Range calls fn for each of the App's entries with from <= key < to, in ascending byte order, until fn returns false.
// If to is nil, the range has no upper bound. Each visited entry costs as much as a [Context.Get].
//
// Range sees the current transaction's own writes. fn may retain key and value, and may modify the state: changes to
// keys that the iteration has not reached yet are visible when it gets there. Any error is a storage error, which the
// App must return unchanged.
func (c *Context) Range(from, to []byte, fn func(key, value []byte) bool) error {
	return c.env.Range(from, to, fn)
}

// RangeReverse is like [Context.Range], but iterates in descending order, starting with the greatest key below to.
func (c *Context) RangeReverse(from, to []byte, fn func(key, value []byte) bool) error {
	return c.env.RangeReverse(from, to, fn)
}

// Set stores a copy of value under key. It returns [ErrEntrySize] if the key is empty or too long, or if the value is
// too large. Any other error is a storage error, which the App must return unchanged.
func (c *Context) Set(key, value []byte) error { return c.env.Set(key, value) }

// Delete removes key from the state, if it exists. Any error is a storage error, which the App must return unchanged.
func (c *Context) Delete(key []byte) error { return c.env.Delete(key) }

// Balance returns an account's balance of an asset. It returns zero for an unknown account or asset. Any error is a
// storage error, which the App must return unchanged.
func (c *Context) Balance(of PublicKey, asset string) (Amount, error) {
	return c.env.Balance(of, asset)
}

// Supply returns the total amount of an asset across all accounts. exists is false if the asset does not exist. Any
// error is a storage error, which the App must return unchanged.
func (c *Context) Supply(asset string) (total Amount, exists bool, err error) {
	return c.env.Supply(asset)
}

// Transfer moves an amount from one account to another, creating the recipient's account if necessary. Transferring
// zero is valid and changes nothing. Transfer performs no authorization: the App must check that the transaction's
// sender may spend from the source account.
//
// Transfer has no effect if it returns [ErrUnsafeKey] (for the recipient), [ErrUnknownAsset], [ErrInsufficientFunds],
// [ErrTooManyAssets] or [ErrOverflow]. Any other error is a storage error, which the App must return unchanged.
//
// Transfer, PayFee, Mint and Burn emit an event whenever they change a balance (see [Movement]). A transaction can
// emit about 10,000 such events, after which these methods return [ErrBadEvent].
func (c *Context) Transfer(from, to PublicKey, asset string, amount Amount) error {
	return c.env.Transfer(from, to, asset, amount)
}

// PayFee is like [Context.Transfer], but emits a "fee" event, so that wallets and indexers can distinguish fees from
// payments.
func (c *Context) PayFee(from, to PublicKey, asset string, amount Amount) error {
	return c.env.PayFee(from, to, asset, amount)
}

// Mint creates an amount of an asset and credits it to an account. The first Mint of an asset creates the asset, even
// if the amount is zero.
//
// Mint has no effect if it returns [ErrBadName], [ErrUnsafeKey], [ErrTooManyAssets], or [ErrOverflow], which means
// that the total supply would exceed 256 bits. The App must return any other error unchanged: it is either a storage
// error, or reports that the asset belongs to a bridge and cannot be minted by the App.
func (c *Context) Mint(to PublicKey, asset string, amount Amount) error {
	return c.env.Mint(to, asset, amount)
}

// Burn destroys an amount of an asset held by an account. It performs no authorization: the App must check that the
// transaction's sender may spend from that account.
//
// Burn has no effect if it returns [ErrUnknownAsset] or [ErrInsufficientFunds]. The App must return any other error
// unchanged: it is either a storage error, or reports that the asset belongs to a bridge and cannot be burned by the
// App.
func (c *Context) Burn(from PublicKey, asset string, amount Amount) error {
	return c.env.Burn(from, asset, amount)
}

// Emit adds an event to the transaction's receipt and to the block's events. fields must encode as a JSON object that
// [Map.Set] would accept, and nil means an empty object. typ must consist of 1 to 64 characters from
// A-Z a-z 0-9 . _ : / -. Events must be deterministic, because their hash is part of the state. Events emitted by a
// rejected transaction or during Genesis are discarded.
//
// The types "transfer", "fee", "mint", "burn" and "bridge.*" are reserved, because wallets rely on them to track
// assets. The types "timer.*" and "migration.done" are reserved too. An App can emit at most 64 KiB of events per
// transaction, unless it sets [App.LargeEvents]. Emit has no effect if it returns [ErrBadName] or [ErrBadEvent].
func (c *Context) Emit(typ string, fields any) error { return c.env.Emit(typ, fields) }

// Try calls fn and returns its error. If fn fails, Try first rolls back everything that fn has changed on the chain:
// state, balances, events, scheduled messages and bridge withdrawals. The handler can then continue, for example with
// the next payment of a batch. It is modeled on CacheContext in the Cosmos SDK.
//
// Calls can nest. The changes of a successful call are still rolled back if an enclosing call or the transaction
// fails. Try does not restore Go variables, and an ID that a failed call has obtained, such as a [Timer], is issued
// again.
//
// Each call counts as one state access, and work that is rolled back still counts towards the transaction's limits.
//
// Some failures reject the whole transaction even if fn or the handler ignores them: a storage error, [ErrMapChanged],
// a failed or pending [Context.Load], and exceeding the transaction's event limits inside fn. Try returns that error,
// and so does every later call, without calling its fn. Try does not recover from a panic, and does not return if the
// transaction exceeds its access limit.
func (c *Context) Try(fn func() error) error { return c.env.Try(fn) }

// Schedule schedules a message to be executed at the start of the first block whose timestamp is t or later. If the
// chain is idle, the leader creates a block for it. If t is not after the current block's time, the message is due one
// millisecond after that time. message is the struct of one of the App's Handlers, usually registered with [OnTime]
// (see [EncodeMessage]), and its JSON may be at most 8 KiB. It is decoded by whichever version of the App is running
// at t.
//
// Scheduled messages run in time order, and messages with equal times in the order in which they were scheduled. Each
// runs in its own transaction, with the usual limits. A message that fails has no effect. If its handler returned an
// error created by [Reject], it is dropped and [EventTimerFailed] is emitted. After any other failure it is postponed
// and retried (see [EventTimerPostponed]).
//
// A block runs at most 256 scheduled messages, and the rest spill over into the following blocks. Client transactions
// can then run before overdue messages, so a handler that enforces a deadline must also check [Context.Time].
//
// To run a message periodically, have its handler schedule the next occurrence. coding/timers-and-oracles.md has an
// example.
//
// Schedule has no effect if it returns [ErrBadSchedule]. Any other error is a storage error, which the App must return
// unchanged.
func (c *Context) Schedule(t time.Time, message any) (Timer, error) {
	return c.env.Schedule(t, message)
}

// CancelTimer cancels a message scheduled with [Context.Schedule], and reports whether it was still pending. Any error
// is a storage error, which the App must return unchanged.
func (c *Context) CancelTimer(t Timer) (bool, error) { return c.env.CancelTimer(t) }

// ScheduledTime returns the time for which the running message was scheduled, in UTC. It may be long before
// [Context.Time], for example after the cluster was down. Outside of scheduled messages it is the zero time.
func (c *Context) ScheduledTime() time.Time { return c.env.ScheduledTime() }

// Load makes an oracle request: it returns data from outside the chain, such as a price. The App must have a
// [Loader]. request is a UTF-8 string of 1 to 2,048 bytes that the Loader's Fetch understands, for example
// "price/gold". A transaction can make 8 distinct requests, and a repeated request gets the same response.
//
// The leader sets the transaction aside, fetches the response, and executes the transaction again. Other accounts are
// not delayed. The response is stored permanently in the block, and all other nodes read it from there
// (internals/execution.md L1 to L3). Any client can trigger a fetch, so check the sender and its funds before calling
// Load.
//
// Return an error unchanged: it matches [ErrLoad], or comes from the store. Load works only in the transaction of a
// client.
func (c *Context) Load(request string) ([]byte, error) { return c.env.Load(request) }

// Call passes a request to the named module and returns its response. Apps normally call it indirectly, through a
// module's own functions such as ledger.Withdraw. It returns [ErrNoModule] if the chain lacks the module, and
// otherwise any error from the module.
func (c *Context) Call(module string, request any) (answer any, err error) {
	return c.env.Call(module, request)
}

// readOnly wraps a Context so that its write methods cannot be reached by a type assertion.
type readOnly struct{ Reader }

// readShared is like r.Get, but avoids copying the value if r is a Context. The caller must not modify the value, or
// pass it to the App.
func readShared(r Reader, key []byte) ([]byte, bool, error) {
	if ctx, ok := r.(*Context); ok {
		return ctx.env.GetShared(key)
	}
	return r.Get(key)
}

// Timer identifies a message scheduled with [Context.Schedule]. Timers are never reused, and zero is not a valid Timer.
type Timer uint64
