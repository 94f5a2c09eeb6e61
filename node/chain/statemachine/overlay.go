package statemachine

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"runtime"
	"runtime/debug"
	"slices"
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// overlay caches the reads and buffers the writes of a block being executed, on top of the parent's immutable state.
// Changes made since the last call to begin can be rolled back. It is not safe for concurrent use.
type overlay struct {
	base     *merkle.Map
	workers  parallel.Workers // for preload and commit
	accounts map[chain.PublicKey]*accountCell
	entries  map[string]*entryCell
	assets   map[string]*entryCell // the supply cells in entries, by asset
	shadows  *shadowIndex          // nil until the first walk

	// epoch increases with each transaction and each call of [chain.Context.Try]. A cell is saved in undo once per
	// epoch.
	epoch    uint64
	txEpoch  uint64 // epoch at the start of the current transaction
	tryDepth int    // current nesting depth of [chain.Context.Try]
	undo     []savedCell
	// undoBalances is the undo log for individual balances. Copying whole accounts instead would cost time
	// proportional to the number of assets they hold, which anyone can increase by paying into them.
	undoBalances []savedBalance
	// readOnly disables the caching of reads, because a query may scan the whole state.
	readOnly bool

	probe *orderProbe // nil except in Executor.MigrationRejections

	modules []activeModule // the chain's modules, in genesis order; nil if readOnly

	code         *appCode // decodes the messages of [chain.Context.Schedule]; nil if readOnly
	queueChanged bool     // a transaction may have changed the queue of scheduled messages
	scheduled    int      // number of messages that the App has scheduled, including those that were rolled back

	events     []block.Event
	eventBytes int // total size of all events, including those rolled back by [chain.Context.Try]
	// eventsBefore and eventBytesBefore are len(events) and eventBytes at the start of the current transaction.
	eventsBefore, eventBytesBefore int
	appEventBytes                  int // size of the App's own events in the current transaction
	largestAppEvent                int // size of the largest of those events

	accesses     int    // state accesses by the App in this block
	accessLimit  int    // maximum state accesses per transaction
	accessEnd    int    // the current transaction is aborted when accesses exceeds this value
	written      int    // bytes that the current transaction has written, see State.ResultBytes
	accountBytes int    // the part of written that is due to accounts
	holdingsRead int    // number of holdings in the accounts that the current transaction has read
	exhausted    []byte // stack trace where the App exceeded accessEnd, or nil
	// ctx cancels a query, or an execution whose result is no longer needed. It may be nil.
	ctx context.Context

	// err is the first storage error. It survives a rollback, because the block cannot be executed, even if the App
	// ignores the error.
	err error
	// fatal is the first error that fails the current call into the App, regardless of what the App returns. It is
	// either an ErrMapChanged, or an event limit that was exceeded inside [chain.Context.Try].
	fatal error
	// inContextCall is set while a Context method runs. A panic during that time comes from baton and not from the
	// App, so it must not be recovered.
	inContextCall bool
	// inHandler is set while a handler runs. inApp, if not nil, publishes inHandler && !inContextCall to other
	// goroutines.
	inHandler bool
	inApp     *atomic.Bool
}

type accountCell struct {
	key     chain.PublicKey
	account account
	changed bool
	savedIn uint64
	readIn  uint64 // txEpoch of the last transaction that was charged for reading the account
}

// entryCell caches a state entry other than an account. Its value is nil if the key does not exist.
type entryCell struct {
	key string
	// shadowed is set once the block has written the entry, even if the write was rolled back. From then on, a walk
	// reads the entry from this cell instead of the base state.
	shadowed bool
	entryContent
}

type entryContent struct {
	value   []byte
	changed bool
	savedIn uint64
}

// savedBalance is an undo record that holds an account's previous balance of one asset.
type savedBalance struct {
	account *account
	old     holding
}

// savedCell is an undo record that holds the previous contents of a cell. Account balances are saved separately, as
// savedBalance records.
type savedCell struct {
	account    *accountCell
	oldAccount accountCell
	entry      *entryCell
	oldEntry   entryContent
}

func newOverlay(base *merkle.Map) *overlay {
	return &overlay{
		base: base, accounts: map[chain.PublicKey]*accountCell{}, entries: map[string]*entryCell{},
		assets: map[string]*entryCell{},
		epoch:  1, txEpoch: 1, accessLimit: math.MaxInt, accessEnd: math.MaxInt,
	}
}

// reserve preallocates space for txs transactions, assuming one account, entry and event each. It must be called
// before the first transaction, and after [overlay.preload].
func (o *overlay) reserve(txs int) {
	txs = min(txs, 1024) // cap it: the transactions may be rejected, and the events slice outlives the execution
	if len(o.accounts) == 0 {
		o.accounts = make(map[chain.PublicKey]*accountCell, txs)
	}
	if len(o.entries) == 0 {
		o.entries = make(map[string]*entryCell, txs)
	}
	o.events = make([]block.Event, 0, txs)
}

// begin starts a transaction. rollback returns to this point.
func (o *overlay) begin() {
	o.epoch++
	o.txEpoch = o.epoch
	o.undo = o.undo[:0]
	o.undoBalances = o.undoBalances[:0]
	o.eventsBefore, o.eventBytesBefore = len(o.events), o.eventBytes
	o.appEventBytes, o.largestAppEvent = 0, 0
	o.written = 0
	o.accountBytes = 0
	o.holdingsRead = 0
	if o.accessEnd = math.MaxInt; o.accessLimit < math.MaxInt {
		o.accessEnd = o.accesses + o.accessLimit
	}
}

// maxBlockEventBytes is the total size of events at which the leader stops adding transactions to a block.
const maxBlockEventBytes = 4 << 20

// isBlockFull reports whether the leader should close the block, so that other nodes can execute and store it in a
// reasonable time. This is the leader's policy, and does not affect block validity.
func (o *overlay) isBlockFull() bool {
	return o.accesses >= max(chain.DefaultTxAccesses, o.accessLimit) || o.eventBytes >= maxBlockEventBytes
}

// beginContextCall marks the start of a Context method called by the App, and counts one state access. Until
// [overlay.endContextCall] is called, a panic is not attributed to the App.
func (o *overlay) beginContextCall() {
	o.chargeAccess()
	o.setInContextCall(true)
}

// endContextCall marks the end of a Context method. It aborts the transaction if the method exceeded the access limit.
func (o *overlay) endContextCall() {
	o.setInContextCall(false)
	o.abortIfExhausted()
}

func (o *overlay) setInContextCall(on bool) {
	o.inContextCall = on
	o.setInHandler(o.inHandler)
}

func (o *overlay) setInHandler(on bool) {
	o.inHandler = on
	if o.inApp != nil {
		o.inApp.Store(on && !o.inContextCall)
	}
}

// chargeAccess counts one state access by the App. It exits the App's goroutine if the access limit is exceeded or the
// execution has been canceled.
func (o *overlay) chargeAccess() {
	o.accesses++
	o.abortIfExhausted()
	o.abortIfCanceled()
}

// bytesPerAccess is the number of written bytes that count as one additional state access. This makes the access limit
// also bound a transaction's memory and disk usage, to 10 MB by default.
const bytesPerAccess = 100

// chargeWrite charges a write of the given size to the current transaction.
func (o *overlay) chargeWrite(bytes int) {
	o.written += bytes + entryOverhead
	o.accesses += bytes / bytesPerAccess
}

// readBytesPerAccess is the number of bytes read that count as one additional state access. A transaction can therefore
// load at most 100 MB by default.
const readBytesPerAccess = 1000

// chargeRead charges a read of the given size to the current transaction. A cached entry costs as much as any other,
// because the contents of the cache differ between nodes.
func (o *overlay) chargeRead(bytes int) { o.accesses += bytes / readBytesPerAccess }

// A transaction can read accounts with freeHoldings holdings in total, for the reason given at freeAccountBytes. Beyond
// that, holdingsPerAccess holdings of an account count as one state access.
const (
	freeHoldings      = 50_000
	holdingsPerAccess = 10
)

// chargeAccountRead charges the decoding of an account to the current transaction, if this is its first read of the
// account.
func (o *overlay) chargeAccountRead(c *accountCell) {
	if c.readIn == o.txEpoch {
		return
	}
	c.readIn = o.txEpoch
	o.holdingsRead += len(c.account.holdings)
	if o.holdingsRead > freeHoldings {
		o.accesses += len(c.account.holdings) / holdingsPerAccess
	}
}

// freeAccountBytes is how many bytes of accounts a transaction can rewrite before they count towards its access limit.
// Anyone can inflate an account by paying it many different assets, and that must not make the account unusable for
// its owner or as a fee account.
const freeAccountBytes = 4 << 20

// chargeAccountWrite charges the rewrite of an account of the given size to the current transaction.
func (o *overlay) chargeAccountWrite(bytes int) {
	o.accountBytes += bytes
	if o.accountBytes > freeAccountBytes {
		o.accesses += bytes / bytesPerAccess
	}
	o.written += bytes + entryOverhead
}

// growthBytes returns about how many bytes the current transaction adds to the write set and the events of its block.
func (o *overlay) growthBytes() int { return o.written + o.eventBytes - o.eventBytesBefore }

// abortIfExhausted exits the App's goroutine if the access limit has been exceeded. It uses runtime.Goexit because an
// App could recover from a panic and continue looping.
func (o *overlay) abortIfExhausted() {
	if o.accesses <= o.accessEnd {
		return
	}
	if o.exhausted == nil {
		o.exhausted = debug.Stack()
	}
	runtime.Goexit()
}

func (o *overlay) abortIfCanceled() {
	if o.ctx != nil && o.ctx.Err() != nil {
		runtime.Goexit()
	}
}

// rollback undoes the current transaction.
func (o *overlay) rollback() {
	o.rollbackTo(savepoint{events: o.eventsBefore})
	o.eventBytes = o.eventBytesBefore
	o.begin()
}

// savepoint is a position in the current transaction: the lengths of undo, undoBalances and events.
type savepoint struct{ cells, balances, events int }

// rollbackTo undoes the changes since a savepoint, latest first, because a cell may have been saved in several epochs.
func (o *overlay) rollbackTo(p savepoint) {
	for _, u := range slices.Backward(o.undoBalances[p.balances:]) {
		u.account.setBalance(u.old.asset, u.old.amount)
	}
	for i := len(o.undo) - 1; i >= p.cells; i-- {
		u := &o.undo[i]
		if u.account != nil {
			u.oldAccount.account.holdings = u.account.account.holdings
			*u.account = u.oldAccount
		} else {
			u.entry.entryContent = u.oldEntry
			o.shadows.update(u.entry)
		}
	}
	o.undo, o.undoBalances, o.events = o.undo[:p.cells], o.undoBalances[:p.balances], o.events[:p.events]
}

func (o *overlay) fail(err error) error {
	if o.err == nil {
		o.err = err
	}
	return err
}

// account returns the cell of an account for reading. To modify the account, use [overlay.mutableAccount].
func (o *overlay) account(k chain.PublicKey) (*accountCell, error) {
	if c, ok := o.accounts[k]; ok {
		o.chargeAccountRead(c)
		return c, nil
	}
	a, err := readAccount(o.base, k)
	if err != nil {
		return nil, o.fail(err)
	}
	c := &accountCell{key: k, account: a}
	if !o.readOnly {
		o.accounts[k] = c
	}
	o.chargeAccountRead(c)
	return c, nil
}

// mutableAccount saves a cell for rollback and returns its account for writing. To change a balance, use setBalance
// instead.
func (o *overlay) mutableAccount(c *accountCell) *account {
	if c.savedIn != o.epoch {
		o.undo = append(o.undo, savedCell{account: c, oldAccount: *c})
		if !c.changed { // the whole account is rewritten, but only once per block
			o.chargeAccountWrite(c.account.holdingBytes())
		}
		c.savedIn, c.changed = o.epoch, true
	}
	return &c.account
}

// setBalance sets an account's balance of an asset.
func (o *overlay) setBalance(c *accountCell, asset string, amount chain.Amount) {
	a := o.mutableAccount(c)
	o.undoBalances = append(o.undoBalances, savedBalance{a, holding{asset, a.balance(asset)}})
	a.setBalance(asset, amount)
}

func (o *overlay) entry(key []byte) (*entryCell, error) {
	if c, ok := o.entries[string(key)]; ok {
		return c, nil
	}
	v, ok, err := o.base.Get(key)
	if err != nil {
		return nil, o.fail(fmt.Errorf("read state: %w", err))
	}
	c := &entryCell{key: string(key)}
	if ok {
		c.value = append(make([]byte, 0, len(v)), v...)
	}
	if !o.readOnly {
		o.entries[c.key] = c
	}
	return c, nil
}

// get returns the value stored under key, or false if the key does not exist. The value must not be modified.
func (o *overlay) get(key []byte) ([]byte, bool, error) {
	c, err := o.entry(key)
	if err != nil {
		return nil, false, err
	}
	return c.value, c.value != nil, nil
}

// set stores value under key without copying it. A nil value deletes the key.
func (o *overlay) set(key, value []byte) error {
	c, err := o.entry(key)
	if err != nil {
		return err
	}
	o.write(c, value)
	return nil
}

// write sets the value of a cell without copying it. A nil value deletes the key.
func (o *overlay) write(c *entryCell, value []byte) {
	if value == nil && c.value == nil { // deleting a missing key is a no-op, even if the key is too long to store
		return
	}
	if c.savedIn != o.epoch {
		o.undo = append(o.undo, savedCell{entry: c, oldEntry: c.entryContent})
		c.savedIn, c.changed = o.epoch, true
	}
	c.value, c.shadowed = value, true
	o.shadows.update(c)
	o.chargeWrite(len(c.key) + len(value))
}

// supplyCell returns the cell that holds an asset's total supply. Its value is nil if the asset does not exist.
func (o *overlay) supplyCell(asset string) (*entryCell, error) {
	if c, ok := o.assets[asset]; ok {
		return c, nil
	}
	if !codec.ValidName(asset) {
		return &entryCell{}, nil
	}
	c, err := o.entry([]byte(supplyPrefix + asset))
	if err != nil {
		return nil, err
	}
	o.assets[asset] = c
	return c, nil
}

// commit applies all buffered changes to the base state in a single update. It returns the new tree, and the changes
// sorted by key.
func (o *overlay) commit() (*merkle.Map, []merkle.Change, error) {
	invariant(o.err == nil, "commit of a block that could not read its state: %v", o.err)
	changes := make([]merkle.Change, 0, len(o.accounts)+len(o.entries))
	const usualBytes = 64 // typical size of the key and value of an account with one asset
	const usualKeyBytes = 48
	buf := make([]byte, 0, usualBytes*len(o.accounts)+usualKeyBytes*len(o.entries))
	for k, c := range o.accounts {
		if c.changed {
			from := len(buf)
			buf = appendAccountKey(buf, k)
			value := len(buf)
			buf = c.account.append(buf)
			changes = append(changes, merkle.Change{Key: buf[from:value], Value: buf[value:]})
		}
	}
	for k, c := range o.entries {
		if c.changed {
			from := len(buf)
			buf = append(buf, k...)
			changes = append(changes, merkle.Change{Key: buf[from:], Value: c.value, Delete: c.value == nil})
		}
	}
	slices.SortFunc(changes, func(a, b merkle.Change) int { return bytes.Compare(a.Key, b.Key) })
	tree, err := o.base.UpdateWith(o.workers, changes)
	if err != nil {
		return nil, nil, fmt.Errorf("update state: %w", err)
	}
	return tree, changes, nil
}
