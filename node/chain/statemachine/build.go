package statemachine

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// BuildSpec holds the header fields and the limits of a new block.
type BuildSpec struct {
	// Proposer and Term are copied into the block header.
	Proposer string
	Term     uint64
	// NowMs is the proposer's current time in Unix milliseconds. It becomes the block's timestamp, unless the parent's
	// timestamp is later.
	NowMs int64
	// MaxBytes limits the encoded size of the block, and MaxTxs the number of transactions. Zero means the maximum
	// that the block format allows.
	MaxBytes int
	MaxTxs   int
	// Veto, if not nil, lets the proposer veto a transaction, which it identifies by its [Tx.PoisonID] or by one of its
	// order groups (see [BuildMonitor.OnGroup]). If it returns a non-empty reason, the transaction gets a retryable
	// rejection without being executed.
	Veto func(id block.Hash) (reason string)
	// Disabled lists the App's message types that operators have disabled. Transactions that contain such a message
	// are rejected, and scheduled messages of these types are postponed (internals/execution.md A4).
	Disabled []string
	// Meter, if not nil, limits the time spent executing candidate transactions.
	Meter Meter
	// Growth, if not nil, limits how much data the block adds to the chain. Candidates that would exceed the limit are
	// rejected, and scheduled messages are postponed.
	Growth GrowthLimiter
	// TimerDebt, if not nil, slows down transactions that schedule messages while other messages are overdue. Build
	// updates it, and the caller passes the new value to the next call.
	TimerDebt *TimerDebt
	// Watch, if not nil, lets another goroutine monitor and cancel the App's execution.
	Watch *BuildMonitor
	// Responses holds the oracle responses fetched so far, by transaction hash (see [OutcomeLoading]). Key is the
	// processor key, which signs the block's [OracleResponses] transactions. If Key is nil, any transaction that calls
	// [chain.Context.Load] is rejected.
	Responses map[block.Hash][]OracleResponse
	Key       ed25519.PrivateKey
	// OnScheduled, if not nil, is called for each scheduled message of the block.
	OnScheduled func(ScheduledResult)
}

// Meter measures the work that [Executor.Build] does for each candidate transaction, whether or not it is included,
// and decides when to close the block. The limit is the proposer's own policy, and does not affect block validity.
type Meter interface {
	// Begin is called before accounts are preloaded, and before each candidate is processed.
	Begin()
	// Preload calls read, which preloads one account for the candidate with the given index, unless preloading has
	// taken too long already. It is called concurrently.
	Preload(candidate int, read func())
	// EndPreload is called after the last call of Preload.
	EndPreload()
	// End is called with the candidate's index after it has been processed. Returning true closes the block.
	End(candidate int) (enough bool)
}

// GrowthLimiter limits how fast the chain grows. The limit is the proposer's own policy, and does not affect block
// validity.
type GrowthLimiter interface {
	// Admits reports whether the limit allows a transaction that stores the given number of bytes, in addition to the
	// held bytes already granted to other transactions.
	Admits(bytes, held int) bool
}

// BuildMonitor lets another goroutine monitor the App's execution in [Executor.Build], and cancel it.
type BuildMonitor struct {
	// Context cancels Build. Once it is done, Build fails as soon as the App accesses the state or returns.
	Context context.Context
	// OnExecute is called before each transaction, and with nil after the last one.
	OnExecute func(w *RunningTx)
	// OnGroup, if not nil, is called after OnExecute if the transaction has an idempotency key, and again whenever
	// execution moves on to another message type. id identifies the order group that is to blame if the App crashes or
	// hangs now: the account's keyed transactions that contain the running message type (internals/execution.md A8).
	OnGroup func(id block.Hash)
	// InApp is true while a handler is running its own code. It is false during state accesses, which may block on
	// disk I/O.
	InApp atomic.Bool
}

// RunningTx identifies the transaction that [Executor.Build] is executing.
type RunningTx struct {
	// Tx is the transaction's hash, and PoisonID is its [Tx.PoisonID].
	Tx, PoisonID block.Hash
	// Type lists the transaction's message types, or the type of the scheduled message that it runs. It is empty for a
	// migration step.
	Type string
}

// ScheduledResult is the outcome of a scheduled message in [Executor.Build].
type ScheduledResult struct {
	// Type is the message type. It is empty for a migration step.
	Type string
	// Name is a human-readable description of the message.
	Name fmt.Stringer
	// Fault is the reason why the message failed or was postponed, or nil if it succeeded.
	Fault *TxError
}

// TxOutcome says what [Executor.Build] did with a candidate transaction. The zero value is invalid.
type TxOutcome uint8

// The possible outcomes of a candidate transaction.
const (
	// OutcomeIncluded means that the transaction is in the block.
	OutcomeIncluded TxOutcome = iota + 1
	// OutcomeRejected means that the transaction cannot be executed on this state.
	OutcomeRejected
	// OutcomeNonceTooHigh means that an earlier nonce of the account is missing. The transaction may be included later.
	OutcomeNonceTooHigh
	// OutcomeNonceTooLow means that the nonce has already been used, either by this transaction or by another.
	OutcomeNonceTooLow
	// OutcomeBlockFull means that the candidate has to wait for a later block, usually because this block was closed.
	OutcomeBlockFull
	// OutcomeLoading means that the transaction needs an oracle response that is not in BuildSpec.Responses. The caller
	// obtains it with [Executor.Fetch] and retries.
	OutcomeLoading
)

// TxResult is the result of one candidate transaction in [Executor.Build].
type TxResult struct {
	Outcome TxOutcome
	// Index is the transaction's position in the block, if it was included.
	Index int
	// Err is the reason for [OutcomeRejected]. For [OutcomeNonceTooHigh] and [OutcomeNonceTooLow] it is a [BadNonce]
	// with the expected nonce.
	Err *TxError
	// Request is the oracle request to fetch, if the outcome is [OutcomeLoading].
	Request string
	// Group is the order group that made the Request, as reported to [BuildMonitor.OnGroup], or zero if there is none.
	Group block.Hash
	// Accesses is the number of state accesses that the transaction made, even if it was rejected.
	Accesses int
}

// Build executes the candidate transactions in order on top of parent. It returns a block containing those that
// succeeded, the state after that block, and a result for each candidate. If the block would be empty, it returns a
// nil block and parent. The first candidate that does not fit closes the block, so that a stream of smaller
// transactions cannot starve it.
//
// Build also adds a transaction for each scheduled message that is due, ahead of the client transactions
// (internals/execution.md W1), so it can return a block even without candidates. These transactions do not count
// towards the limits in spec.
//
// Build returns an error, and no results, for a storage failure, an invalid spec, or [ErrNoCode].
func (e *Executor) Build(
	parent *State, spec BuildSpec, candidates []*Tx,
) (*block.Block, *State, []TxResult, error) {
	header := block.Header{
		ChainID: parent.params.chainID, Height: parent.height + 1, Parent: parent.blockHash,
		TimeMs: max(spec.NowMs, parent.timeMs), ChainVersion: parent.params.chainVersion,
		Proposer: spec.Proposer, Term: spec.Term,
	}
	if len(spec.Proposer) > block.MaxStringBytes {
		return nil, nil, nil, fmt.Errorf("build block %d: proposer name is too long (%d bytes)", header.Height,
			len(spec.Proposer))
	}
	r, err := e.newExecution(parent, header.TimeMs)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("build block %d: %w", header.Height, err)
	}
	if header.Genesis, err = e.genesisHash(); err != nil {
		return nil, nil, nil, fmt.Errorf("build block %d: %w", header.Height, err)
	}
	r.genesis = header.Genesis
	if w := spec.Watch; w != nil {
		r.overlay.ctx = w.Context
		r.overlay.inApp = &w.InApp
		r.group = groupTracker{onGroup: w.OnGroup, version: parent.ChainVersion()}
	}
	a := &blockBuilder{executor: e, execution: r, spec: spec, budget: newBlockBudget(spec, header)}
	a.format = newBlockBudget(BuildSpec{}, header)
	if spec.TimerDebt != nil {
		a.debt = *spec.TimerDebt
	}
	r.overlay.preload(len(candidates), func(i int) *Tx { return candidates[i] }, spec.Meter)
	r.overlay.reserve(len(candidates))
	results := make([]TxResult, len(candidates))
	var before int // the block's state accesses before the current candidate
	err = r.forEach(len(candidates), func(i int) (err error) {
		before = r.overlay.accesses
		results[i], err = a.add(i, candidates[i])
		results[i].Accesses = r.overlay.accesses - before
		return err
	}, func(i int, fault *TxError) error {
		results[i] = TxResult{Outcome: OutcomeRejected, Err: fault, Accesses: r.overlay.accesses - before}
		return nil
	})
	if err == nil && len(candidates) == 0 {
		err = a.addTimers()
	}
	if err = cmp.Or(err, a.notifyWatch(nil, nil)); err != nil {
		return nil, nil, nil, fmt.Errorf("build block %d: %w", header.Height, err)
	}
	if len(a.txs) == 0 {
		return nil, parent, results, nil
	}
	next, err := r.finish()
	if err != nil {
		return nil, nil, nil, fmt.Errorf("build block %d: %w", header.Height, err)
	}
	header.StateRoot = next.Root()
	if header.EventsHeight, header.EventsHash, err = next.LatestEvents(); err != nil {
		return nil, nil, nil, fmt.Errorf("build block %d: %w", header.Height, err)
	}
	b := block.New(header, a.txs)
	next.blockHash = b.Hash()
	a.settleTimerDebt(next)
	return b, next, results, nil
}

// blockBudget is the unused part of a block's limits.
type blockBudget struct{ bytes, txs int }

func newBlockBudget(spec BuildSpec, header block.Header) blockBudget {
	left := blockBudget{bytes: block.MaxBlockBytes, txs: block.MaxTxs}
	if spec.MaxBytes > 0 {
		left.bytes = min(left.bytes, spec.MaxBytes)
	}
	if spec.MaxTxs > 0 {
		left.txs = min(left.txs, spec.MaxTxs)
	}
	left.bytes -= block.New(header, nil).Size()
	return left
}

// blockBuilder collects the transactions of a new block.
type blockBuilder struct {
	executor       *Executor
	execution      *execution
	spec           BuildSpec
	budget         blockBudget
	format         blockBudget // room that the block format leaves after scheduled messages; caps left
	txs            []*block.Tx
	growthBytes    int // bytes that withinGrowthLimit has approved for this block
	undoneAccesses int // state accesses by scheduled messages that withinGrowthLimit refused
	closed         bool

	debt     TimerDebt                // read it with timerDebt, which applies the repayments
	repaid   int                      // the block's scheduled messages that debt accounts for
	newDebt  int                      // debt for the messages that this block's client transactions have scheduled
	deferred map[chain.PublicKey]bool // accounts whose next transaction waits for the [TimerDebt]
}

func (b *blockBuilder) add(index int, tx *Tx) (TxResult, error) {
	if tx.runsTimer() {
		return TxResult{Outcome: OutcomeRejected, Err: tx.leaderOnlyError()}, nil
	}
	if !tx.LeaderOnly() {
		if err := b.addTimers(); err != nil {
			return TxResult{}, err
		}
	}
	if b.closed || b.execution.overlay.isBlockFull() {
		return TxResult{Outcome: OutcomeBlockFull}, nil
	}
	if m := b.spec.Meter; m != nil {
		m.Begin()
		defer func() { b.closed = m.End(index) || b.closed }() // deferred because the App may call runtime.Goexit
	}
	kind, fault, err := b.execution.checkTx(tx)
	if err != nil {
		return TxResult{}, err
	}
	// A transaction that follows a deferred transaction is not missing a nonce, so it must not time out as if it were.
	if kind == OutcomeBlockFull || kind == OutcomeNonceTooHigh && b.deferred[tx.sender] {
		return TxResult{Outcome: OutcomeBlockFull}, nil
	}
	if kind != OutcomeIncluded {
		return TxResult{Outcome: kind, Err: fault}, nil
	}
	if b.spec.Veto != nil {
		// This rejection leaves the block open, because a backlog would otherwise close one block per order.
		if fault := b.checkGroups(tx); fault != nil {
			return TxResult{Outcome: OutcomeRejected, Err: fault}, nil
		}
		if reason := b.spec.Veto(b.poisonID(tx)); reason != "" {
			b.closeAfterVeto()
			return TxResult{Outcome: OutcomeRejected, Err: rejectf(codeAppFailed, "%s", reason)}, nil
		}
	}
	if fault := tx.checkEnabled(b.spec.Disabled); fault != nil {
		return TxResult{Outcome: OutcomeRejected, Err: fault}, nil
	}
	if tx.Size() > b.budget.bytes || b.budget.txs == 0 {
		return b.blockFullResult(), nil
	}
	// A deferred transaction would probably schedule as many messages again, so do not execute it in vain.
	if deferred, err := b.maybeDefer(tx, int(tx.deferredTimers.Load())); deferred || err != nil {
		return TxResult{Outcome: OutcomeBlockFull}, err
	}
	if err := b.notifyWatch(tx, tx.Types); err != nil {
		return TxResult{}, err
	}
	loads := &b.execution.loads
	*loads = oracleState{fetched: b.spec.Responses[tx.hash]}
	scheduledBefore := b.execution.overlay.scheduled
	fault, err = b.execution.execute(tx)
	if err != nil {
		return TxResult{}, err
	}
	if loads.missing != "" {
		return b.oracleWaitResult(), nil
	}
	if fault != nil {
		return TxResult{Outcome: OutcomeRejected, Err: fault}, nil
	}
	scheduled := b.execution.overlay.scheduled - scheduledBefore
	if deferred, err := b.maybeDefer(tx, scheduled); deferred || err != nil {
		b.execution.rollbackTx()
		return TxResult{Outcome: OutcomeBlockFull}, err
	}
	if !tx.messages[0].privileged && !b.withinGrowthLimit(tx) {
		b.execution.rollbackTx()
		return TxResult{Outcome: OutcomeRejected, Err: txErrorf(GrowthLimit, "%s", GrowthLimit)}, nil
	}
	b.chargeTimers(tx, scheduled)
	if len(loads.used) > 0 {
		return b.appendWithResponses(tx)
	}
	return b.append(tx.raw), nil
}

// smallGrowth is the number of bytes of state and events that a transaction may write without a second check against
// the chain's growth limit. The mempool has already checked its encoded size.
const smallGrowth = 4 << 10

// withinGrowthLimit reports whether the chain's growth limit allows the writes of the transaction that was just
// executed. The check has to follow execution, because a small transaction can write a lot of state.
func (b *blockBuilder) withinGrowthLimit(tx *Tx) bool {
	grown := b.execution.overlay.growthBytes()
	if b.spec.Growth == nil || grown <= smallGrowth {
		return true
	}
	if !b.spec.Growth.Admits(tx.Size()+grown, b.growthBytes) {
		return false
	}
	b.growthBytes += tx.Size() + grown
	return true
}

// rollbackTx rolls back the transaction that was just executed.
func (ex *execution) rollbackTx() {
	ex.overlay.rollback()
	ex.included--
}

// notifyWatch tells the BuildMonitor which transaction is about to execute, or nil if none is. It returns an error if
// the monitor's context has been canceled.
func (b *blockBuilder) notifyWatch(tx *Tx, typ func() string) error {
	w := b.spec.Watch
	switch {
	case w == nil:
		return nil
	case tx == nil || w.Context.Err() != nil:
		w.OnExecute(nil)
	default:
		w.OnExecute(&RunningTx{Tx: tx.hash, PoisonID: b.poisonID(tx), Type: typ()})
	}
	return w.Context.Err()
}

func (b *blockBuilder) poisonID(tx *Tx) block.Hash {
	return tx.PoisonID(b.execution.parent.ChainVersion())
}

// closeAfterVeto closes the block after Veto has vetoed a transaction that crashed or hung a leader. The next
// transaction might crash or hang as well, and the next leader would then have to rediscover both of them.
func (b *blockBuilder) closeAfterVeto() { b.closed = b.closed || b.spec.Watch != nil }

// checkEnabled returns a rejection if the transaction contains an App message whose type is disabled.
func (t *Tx) checkEnabled(disabled []string) *TxError {
	for _, m := range t.messages {
		if m.builtin == nil && slices.Contains(disabled, m.Type) {
			return disabledError(m.Type)
		}
	}
	return nil
}

func disabledError(typ string) *TxError {
	return rejectf(codeMessageDisabled, "the operators have disabled messages of type %q: try again later", typ)
}

// append adds an executed transaction to the block.
func (b *blockBuilder) append(tx *block.Tx) TxResult {
	b.txs = append(b.txs, tx)
	b.budget.bytes -= tx.Size()
	b.budget.txs--
	return TxResult{Outcome: OutcomeIncluded, Index: len(b.txs) - 1}
}

// blockFullResult returns the result for a candidate that does not fit in the block.
func (b *blockBuilder) blockFullResult() TxResult {
	if len(b.txs) == 0 { // it would not fit even in an empty block
		return TxResult{Outcome: OutcomeRejected, Err: txErrorf(TooLarge, "the transaction exceeds the block "+
			"size limit")}
	}
	b.closed = true
	return TxResult{Outcome: OutcomeBlockFull}
}
