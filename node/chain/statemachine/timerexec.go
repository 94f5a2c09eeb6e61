package statemachine

import (
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// Per-block limits on scheduled messages. Once a block reaches any of them, the remaining due messages wait for the
// next block (internals/execution.md W2).
const (
	maxScheduled       = 256
	maxTimerAccesses   = 10_000
	maxTimerEventBytes = 1 << 20
)

const (
	// maxReasonBytes limits the length of the failure reason that a block records for a scheduled message.
	maxReasonBytes = 512
	// Retries of a postponed message back off exponentially: the delay starts at minPostponeDelay and doubles up to
	// maxPostponeDelay.
	minPostponeDelay = time.Minute
	maxPostponeDelay = 1024 * time.Minute
)

// Timekeeper returns the account that sends run_timer transactions, which execute scheduled messages. Using a
// dedicated account means that scheduled messages never consume a nonce for which an operator may have signed a
// transaction.
//
// The account's private key is public. That is safe because the state alone determines whether such a transaction is
// valid, the account can send nothing else, and no node accepts these transactions from clients (internals/execution.md
// W4).
func Timekeeper() chain.PublicKey { return chain.PublicKey(timekeeperKey()[ed25519.SeedSize:]) }

func timekeeperKey() ed25519.PrivateKey {
	seed := sha256.Sum256([]byte("baton/timekeeper/v1"))
	return ed25519.NewKeyFromSeed(seed[:])
}

// timerMessage is the content of a RunTimer message. If the scheduled message fails, the leader records the reason
// here and all nodes use that string. Nodes therefore need not produce identical error messages, which can vary between
// releases of Go or of a library.
type timerMessage struct {
	Type  string      `json:"type"`
	Timer chain.Timer `json:"timer"`
	// Failed is the reason why the scheduled message fails. Every node verifies that it does fail
	// (internals/execution.md W3).
	Failed string `json:"failed,omitempty"`
	// Postponed is the reason why the leader cannot execute the scheduled message (see [BuildSpec.Veto]).
	Postponed string `json:"postponed,omitempty"`
}

func decodeTimerMessage(f *chain.Fields) (*timerMessage, error) {
	m := &timerMessage{Type: RunTimer, Timer: chain.Timer(f.Uint64("timer"))}
	if f.Has("failed") {
		m.Failed = f.String("failed")
	} else if f.Has("postponed") {
		m.Postponed = f.String("postponed")
	}
	if len(m.Failed)+len(m.Postponed) > maxReasonBytes {
		return nil, fmt.Errorf("%w: the reason is longer than %d bytes", chain.ErrBadField, maxReasonBytes)
	}
	return m, f.Err()
}

func (t *Tx) runsTimer() bool {
	_, ok := t.messages[0].builtin.(*timerMessage)
	return ok
}

// timerProgress tracks the scheduled messages executed so far in the current block.
type timerProgress struct {
	count    int
	accesses int
	done     bool // no more messages are due in this block
	ran      []ScheduledRun
}

// ScheduledRun identifies a scheduled message that a block has executed or postponed.
type ScheduledRun struct {
	Timer chain.Timer
	// Type is the message's type, or "" for a step of a migration.
	Type string
}

// ScheduledRuns returns the scheduled messages of the block, whose transactions contain only the timers. It returns nil
// if the state was not computed by executing the block. The caller must not modify the result.
func (s *State) ScheduledRuns() []ScheduledRun { return s.scheduled }

// nextDueMessage returns the scheduled message that must run as the next transaction, or nil if there is none. It never
// returns a message scheduled by the current block, because those are always due after the block's timestamp.
func (ex *execution) nextDueMessage() (*scheduledMessage, error) {
	d, p := &ex.due, ex.parent.params
	switch {
	case p.dueMs == 0, p.dueMs > ex.timeMs, d.done:
		return nil, nil
	// nothing may follow InitiateUpgrade or precede ActivateUpgrade (internals/execution.md U5, U6)
	case ex.initiated, p.switchFrom != "" && ex.included == 0:
		return nil, nil
	case d.count >= maxScheduled || d.accesses >= maxTimerAccesses || ex.overlay.eventBytes >= maxTimerEventBytes:
		return nil, nil
	}
	first, err := ex.overlay.earliestTimer(p.upgradeCount())
	if err != nil {
		return nil, err
	}
	d.done = first.timer == 0 || first.dueMs > ex.timeMs
	if d.done {
		return nil, nil
	}
	return ex.overlay.getScheduled(first.timer)
}

// checkTimerRules enforces the rules for scheduled messages: only the timekeeper sends RunTimer, and due messages run
// before client transactions. Its results have the same meaning as those of checkTx.
func (ex *execution) checkTimerRules(tx *Tx) (TxOutcome, *TxError, error) {
	if tx.runsTimer() != (tx.sender == ex.timekeeper) {
		return OutcomeRejected, rejectf(codeLeaderOnly,
			"only the timekeeper account can send %s, and that account cannot send other message types", RunTimer), nil
	}
	if tx.LeaderOnly() {
		return OutcomeIncluded, nil, nil
	}
	first, err := ex.nextDueMessage()
	if err != nil {
		return 0, nil, err
	}
	if first != nil {
		return OutcomeBlockFull, txErrorf(Rejected, "%s is due and must run first", first), nil
	}
	return OutcomeIncluded, nil, nil
}

func (m *timerMessage) execute(r *execution, ctx *callContext) error {
	w, err := r.nextDueMessage()
	if err != nil {
		return err
	}
	if w == nil || w.timer != m.Timer {
		return fmt.Errorf("timer %d is not the next scheduled message due", m.Timer)
	}
	before := r.overlay.accesses
	switch {
	case m.Postponed != "":
		err = r.postpone(ctx, w, m.Postponed)
	case m.Failed != "":
		err = r.recordFailure(ctx, w, m.Failed)
	default:
		err = r.runScheduled(ctx, w)
	}
	if err != nil {
		return err
	}
	r.due.count++
	r.due.ran = append(r.due.ran, ScheduledRun{w.timer, w.messageType()})
	r.due.accesses += r.overlay.accesses - before
	r.overlay.accesses = before // scheduled messages do not use up the clients' access budget
	return nil
}

// runScheduled removes a scheduled message from the queue and executes it as part of the current transaction. It checks
// the size of the events itself, so that a message with too many events is postponed like any other that fails.
func (ex *execution) runScheduled(ctx *callContext, w *scheduledMessage) error {
	own := *ctx
	if w.isMigrationStep() {
		own.tx = nil
		_, err := ex.runMigrationStep(&own)
		return cmp.Or(err, ex.overlay.checkEventsFit())
	}
	if err := ex.overlay.removeScheduled(w); err != nil {
		return err
	}
	m, err := ex.code.decodeScheduled(w.message)
	// The error is deliberately not wrapped. A Reject from decoding is meant for a client, and would cause the
	// scheduled message to be dropped instead of postponed.
	if err != nil {
		return fmt.Errorf("version %s cannot decode the scheduled message: %s", ex.code.app.Version, err.Error())
	}
	// Derive the handler's TxHash from a payload without a failure reason, so that the handler sees the same hash when
	// nodes run it again to verify a failure.
	plain := block.Tx{Payload: ex.timerPayload(ctx.tx.nonce, timerMessage{Timer: w.timer})}
	own.tx = &Tx{hash: plain.Hash(), sender: w.sender}
	own.dueMs = w.dueMs
	return cmp.Or(ex.executeMessage(&own, m), ex.overlay.checkEventsFit())
}

// recordFailure verifies that a scheduled message fails as the leader claims, rolls back its changes, and emits an
// event. The message is dropped only if the App deliberately rejected it. Any other failure may be transient or fixed
// by an upgrade, so the message is postponed instead (internals/execution.md W3).
func (ex *execution) recordFailure(ctx *callContext, w *scheduledMessage, reason string) error {
	var returned error // stays nil if the App calls runtime.Goexit
	fault, err := ex.runIsolated(func() (*TxError, error) {
		returned = ex.runScheduled(ctx, w)
		return toTxError(returned), ex.overlay.err
	})
	if err != nil {
		return err
	}
	if fault == nil {
		return fmt.Errorf("%s is recorded as failed, but succeeds on this node", w)
	}
	ex.overlay.rollback()
	cell, err := ex.overlay.account(ex.timekeeper)
	if err != nil {
		return err
	}
	ex.overlay.mutableAccount(cell).nonce = ctx.tx.nonce + 1 // the rollback also undid the nonce increment
	if !isPermanent(returned) || w.isMigrationStep() {
		return ex.postpone(ctx, w, reason)
	}
	ctx.emitBuiltin(chain.EventTimerFailed, w.event(reason))
	return ex.overlay.removeScheduled(w)
}

// postpone reschedules a message for a later time, so that it is not lost and a fixed binary can still execute it.
func (ex *execution) postpone(ctx *callContext, w *scheduledMessage, reason string) error {
	later := *w
	later.upgradeCount = ex.parent.params.upgradeCount()
	if later.upgradeCount != w.upgradeCount { // an upgrade resets the backoff
		later.postponed = 0
	}
	delay := minPostponeDelay << later.postponed
	if delay < maxPostponeDelay {
		later.postponed++
	}
	later.queuedMs = ex.timeMs + delay.Milliseconds()
	if w.isMigrationStep() {
		if err := ex.recordMigrationError(reason); err != nil {
			return err
		}
	}
	event := w.event(reason)
	event.Until = later.queuedMs
	ctx.emitBuiltin(chain.EventTimerPostponed, event)
	return errors.Join(ex.overlay.removeScheduled(w), ex.overlay.putScheduled(&later, reason))
}

type timerEvent struct {
	Timer   chain.Timer     `json:"timer"`
	Due     int64           `json:"due"`
	Until   int64           `json:"until,omitempty"`
	Message json.RawMessage `json:"message,omitempty"`
	Reason  string          `json:"reason"`
}

func (w *scheduledMessage) event(reason string) timerEvent {
	return timerEvent{Timer: w.timer, Due: w.dueMs, Message: w.message, Reason: reason}
}

func toTxError(err error) *TxError {
	if err == nil {
		return nil
	}
	return txErrorf(Rejected, "%v", err)
}

// runIsolated runs do, which calls into the App. If the App's goroutine exits through runtime.Goexit, runIsolated
// returns the cause as a fault.
func (ex *execution) runIsolated(do func() (*TxError, error)) (fault *TxError, err error) {
	err = ex.forEach(1, func(int) (err error) {
		fault, err = do()
		return err
	}, func(_ int, exited *TxError) error {
		fault = exited
		return nil
	})
	return fault, err
}

func (ex *execution) timerPayload(nonce uint64, m timerMessage) []byte {
	m.Type = RunTimer
	text, err := codec.CompactJSON(m)
	invariant(err == nil, "encode %s: %v", RunTimer, err)
	return fmt.Appendf(nil, `{"chain_id":%q,"public_key":"%s","nonce":%d,"messages":[%s]}`,
		ex.parent.params.chainID, ex.timekeeper, nonce, text)
}

// addTimers adds a RunTimer transaction for each scheduled message that is due in this block.
func (b *blockBuilder) addTimers() error {
	for !b.closed {
		w, err := b.execution.nextDueMessage()
		if w == nil {
			return err
		}
		if err := b.addScheduled(w); err != nil {
			return err
		}
	}
	return nil
}

// addScheduled adds a RunTimer transaction for w. It first tries to execute the message. If that fails, it tries a
// transaction that records the failure, and as a last resort a transaction that postpones the message.
func (b *blockBuilder) addScheduled(w *scheduledMessage) error {
	typ := w.messageType()
	fault, refused, err := b.tryTimer(typ, timerMessage{Timer: w.timer})
	if b.spec.OnScheduled != nil && err == nil {
		b.spec.OnScheduled(ScheduledResult{Type: typ, Name: w, Fault: fault})
	}
	if fault == nil || err != nil {
		return err
	}
	if !refused {
		fault, _, err = b.tryTimer(typ, timerMessage{Timer: w.timer, Failed: truncateReason(fault.Message)})
		if fault == nil || err != nil {
			return err
		}
	}
	fault, _, err = b.tryTimer(typ, timerMessage{Timer: w.timer, Postponed: truncateReason(fault.Message)})
	invariant(fault == nil || err != nil, "%s cannot be postponed: %v", w, fault)
	return err
}

func growthLimitError() *TxError {
	return txErrorf(Rejected, "executing the scheduled messages that are due would exceed limits.growth_rate")
}

func truncateReason(text string) string {
	return cmp.Or(strings.ToValidUTF8(text[:min(len(text), maxReasonBytes)], ""), "error with an empty message")
}

// tryTimer executes a RunTimer transaction for a scheduled message of type typ, and adds it to the block unless it
// results in a fault. refused is true if the fault comes from the leader's own policy, which other nodes cannot verify.
func (b *blockBuilder) tryTimer(typ string, m timerMessage) (fault *TxError, refused bool, err error) {
	ex := b.execution
	cell, err := ex.overlay.account(ex.timekeeper)
	if err != nil {
		return nil, false, err
	}
	tx, fault := b.executor.decode(block.SignTx(b.executor.timekeeper, ex.timerPayload(cell.account.nonce, m)))
	invariant(fault == nil, "decode %s: %v", RunTimer, fault)
	if b.spec.Veto != nil && m.Postponed == "" {
		if reason := b.spec.Veto(b.poisonID(tx)); reason != "" {
			b.closeAfterVeto()
			return txErrorf(Rejected, "%s", reason), true, nil
		}
	}
	if m.Postponed == "" && slices.Contains(b.spec.Disabled, typ) {
		return disabledError(typ), true, nil
	}
	// The growth limit applies only to ordinary executions. Migration steps are small and finite, and recording a
	// failure or a postponement writes almost nothing.
	needsRoom := typ != "" && m.Failed == "" && m.Postponed == ""
	if needsRoom && b.undoneAccesses >= maxTimerAccesses {
		// Rolled-back executions are not part of the block, so the per-block limits (internals/execution.md W2) do not
		// bound them. Postpone the remaining messages without running them, so that client transactions get their turn.
		return growthLimitError(), true, nil
	}
	if err := b.notifyWatch(tx, func() string { return typ }); err != nil {
		return nil, false, err
	}
	before, progress := ex.overlay.accesses, ex.due
	fault, err = ex.runIsolated(func() (*TxError, error) { return ex.execute(tx) })
	ex.overlay.accesses = before
	if err = cmp.Or(err, b.notifyWatch(nil, nil)); fault != nil || err != nil {
		return fault, false, err
	}
	if needsRoom && !b.withinGrowthLimit(tx) {
		b.undoneAccesses += ex.due.accesses - progress.accesses
		ex.rollbackTx()
		ex.due = progress
		return growthLimitError(), true, nil
	}
	b.txs = append(b.txs, tx.raw)
	b.format.bytes -= tx.Size()
	b.format.txs--
	b.budget = blockBudget{bytes: min(b.budget.bytes, b.format.bytes), txs: min(b.budget.txs, b.format.txs)}
	return nil, false, nil
}
