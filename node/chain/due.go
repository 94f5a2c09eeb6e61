package chain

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
	"github.com/baton-ha/baton/node/internal/codec"
)

// The types of the events about scheduled messages. The first two have the fields timer, due (Unix milliseconds),
// reason, and except for a step of a migration, message.
const (
	// EventDueFailed means that the handler has returned an error of [Reject]. The message had no effect, and is not
	// repeated.
	EventDueFailed = "due.failed"
	// EventDuePostponed means that the message has failed in another way, or that the leader could not execute it. It
	// had no effect, and is tried again at the time in the field "until", or at once after a switch of the version.
	EventDuePostponed = "due.postponed"
	// EventMigrated is the type of the event after the migration of a [MovedMap]. Its fields are name and entries.
	EventMigrated = "migration.done"
)

// No further scheduled message begins in a block that has reached one of these bounds (PROTOCOL W2).
const (
	maxScheduled     = 256
	maxDueAccesses   = 10_000
	maxDueEventBytes = 1 << 20
)

const (
	// maxReasonBytes bounds the reason of a failure in a block.
	maxReasonBytes = 512
	// A message is postponed by firstPostponement, and then by twice the time before, up to longestPostponement.
	firstPostponement   = time.Minute
	longestPostponement = 1024 * time.Minute
)

// Timekeeper returns the account of the transactions with [RunDue]. Its key is no secret: the state decides whether
// such a transaction is valid, the account can send nothing else, and no node takes one from a client (PROTOCOL W4).
// With an account of its own, a scheduled message uses no nonce that an operator may have signed.
func Timekeeper() PublicKey { return PublicKey(timekeeperKey()[ed25519.SeedSize:]) }

func timekeeperKey() ed25519.PrivateKey {
	seed := sha256.Sum256([]byte("baton/timekeeper/v1"))
	return ed25519.NewKeyFromSeed(seed[:])
}

// dueMessage is the content of [RunDue]. The leader writes the reason of a failure into it. So the text of an error,
// which another release of Go or of a library may change, is no result on which nodes have to agree.
type dueMessage struct {
	Type  string `json:"type"`
	Timer Timer  `json:"timer"`
	// Failed means that the message fails, which every node verifies (PROTOCOL W3).
	Failed string `json:"failed,omitempty"`
	// Postponed means that the leader cannot execute the message, see [BuildSpec.Refuse].
	Postponed string `json:"postponed,omitempty"`
}

func decodeDue(f *Fields) (*dueMessage, error) {
	m := &dueMessage{Type: RunDue, Timer: Timer(f.Uint64("timer"))}
	if f.Has("failed") {
		m.Failed = f.String("failed")
	} else if f.Has("postponed") {
		m.Postponed = f.String("postponed")
	}
	if len(m.Failed)+len(m.Postponed) > maxReasonBytes {
		return nil, fmt.Errorf("%w: the reason has more than %d bytes", ErrBadField, maxReasonBytes)
	}
	return m, f.Err()
}

func (t *Tx) runsDue() bool {
	_, ok := t.messages[0].own.(*dueMessage)
	return ok
}

// dueProgress counts the scheduled messages that a block has so far.
type dueProgress struct {
	count    int
	accesses int
	passed   queuePositions
	over     bool // no more is due
}

// nextDue returns the scheduled message that has to be the next transaction, nil if there is none. A message that the
// block itself schedules is due after the block's time.
func (ex *execution) nextDue() (*scheduledMessage, error) {
	d, p := &ex.due, ex.parent.params
	switch {
	case p.dueMs == 0, p.dueMs > ex.timeMs, d.over:
		return nil, nil
	case ex.initiated, p.switchFrom != "" && ex.included == 0: // PROTOCOL U5, U6
		return nil, nil
	case d.count >= maxScheduled || d.accesses >= maxDueAccesses || ex.overlay.eventBytes >= maxDueEventBytes:
		return nil, nil
	}
	first, err := ex.overlay.firstQueued(p.switches(), d.passed)
	if err != nil {
		return nil, err
	}
	d.over = first.timer == 0 || first.dueMs > ex.timeMs
	if d.over {
		return nil, nil
	}
	return ex.overlay.scheduled(first.timer)
}

// checkDue is the part of check that is about scheduled messages.
func (ex *execution) checkDue(tx *Tx) (TxOutcome, *TxError, error) {
	if tx.runsDue() != (tx.sender == ex.timekeeper) {
		return OutcomeRejected, txErrorf(Rejected, "only the timekeeper sends %s, and nothing else", RunDue), nil
	}
	if tx.LeaderOnly() {
		return OutcomeIncluded, nil, nil
	}
	first, err := ex.nextDue()
	if err != nil {
		return 0, nil, err
	}
	if first != nil {
		return OutcomeBlockFull, txErrorf(Rejected, "%s comes first", first), nil
	}
	return OutcomeIncluded, nil, nil
}

func (m *dueMessage) execute(r *execution, ctx *Context) error {
	w, err := r.nextDue()
	if err != nil {
		return err
	}
	if w == nil || w.timer != m.Timer {
		return fmt.Errorf("timer %d is not the next that is due", m.Timer)
	}
	before := r.overlay.accesses
	switch {
	case m.Postponed != "":
		err = r.postpone(ctx, w, m.Postponed)
	case m.Failed != "":
		err = r.recordFailure(ctx, w, m.Failed)
	default:
		err = r.run(ctx, w)
	}
	if err != nil {
		return err
	}
	r.due.count++
	r.due.accesses += r.overlay.accesses - before
	r.due.passed.pass(w)
	r.overlay.accesses = before // clients have their whole share of the block
	return nil
}

// run executes a message, in the transaction of ctx.
func (ex *execution) run(ctx *Context, w *scheduledMessage) error {
	own := *ctx
	if w.migrates() {
		own.tx = nil
		_, err := ex.step(&own)
		return err
	}
	if err := ex.overlay.removeScheduled(w); err != nil {
		return err
	}
	m, err := ex.code.decodeScheduled(w.message)
	if err != nil { // only the text: a Reject in Decode is about a client's message, and must not end this one
		return fmt.Errorf("version %s cannot decode it: %s", ex.code.app.CodeVersion(), err.Error())
	}
	// The hash is the same when the transaction has the reason of a failure.
	plain := block.Tx{Payload: ex.duePayload(ctx.tx.nonce, dueMessage{Timer: w.timer})}
	own.tx = &Tx{hash: plain.Hash(), sender: w.sender}
	own.dueMs = w.dueMs
	return ex.call(&own, m)
}

// recordFailure verifies that a message fails, and leaves only the event of that. Only the App's own decision
// ends the message. Any other failure may pass, or be corrected by a new version, so it postpones the message (PROTOCOL
// W3).
func (ex *execution) recordFailure(ctx *Context, w *scheduledMessage, reason string) error {
	var returned error // stays nil if the App ends its goroutine
	fault, err := ex.attempt(func() (*TxError, error) {
		returned = ex.run(ctx, w)
		return asFault(returned), ex.overlay.err
	})
	if err != nil {
		return err
	}
	if fault == nil {
		return fmt.Errorf("%s does not fail", w)
	}
	ex.overlay.rollback()
	cell, err := ex.overlay.account(ex.timekeeper)
	if err != nil {
		return err
	}
	ex.overlay.change(cell).nonce = ctx.tx.nonce + 1 // the rollback has undone that, too
	if !isFinal(returned) || w.migrates() {
		return ex.postpone(ctx, w, reason)
	}
	ctx.emitOwn(EventDueFailed, w.event(reason))
	return ex.overlay.removeScheduled(w)
}

// postpone moves a message to a later time. Nothing is lost, and a corrected program can execute it then.
func (ex *execution) postpone(ctx *Context, w *scheduledMessage, reason string) error {
	later := *w
	later.switches = ex.parent.params.switches()
	if later.switches != w.switches { // a new version begins with the shortest delay
		later.postponed = 0
	}
	delay := firstPostponement << later.postponed
	if delay < longestPostponement {
		later.postponed++
	}
	later.queuedMs = ex.timeMs + delay.Milliseconds()
	if w.migrates() {
		if err := ex.noteMigrationProblem(reason); err != nil {
			return err
		}
	}
	event := w.event(reason)
	event.Until = later.queuedMs
	ctx.emitOwn(EventDuePostponed, event)
	return errors.Join(ex.overlay.removeScheduled(w), ex.overlay.putScheduled(&later, reason))
}

type dueEvent struct {
	Timer   Timer           `json:"timer"`
	Due     int64           `json:"due"`
	Until   int64           `json:"until,omitempty"`
	Message json.RawMessage `json:"message,omitempty"`
	Reason  string          `json:"reason"`
}

func (w *scheduledMessage) event(reason string) dueEvent {
	return dueEvent{Timer: w.timer, Due: w.dueMs, Message: w.message, Reason: reason}
}

func asFault(err error) *TxError {
	if err == nil {
		return nil
	}
	return txErrorf(Rejected, "%v", err)
}

// attempt calls do, which calls the App. If the App ends its goroutine, attempt returns the reason as the fault.
func (ex *execution) attempt(do func() (*TxError, error)) (fault *TxError, err error) {
	err = ex.forEach(1, func(int) (err error) {
		fault, err = do()
		return err
	}, func(_ int, exited *TxError) error {
		fault = exited
		return nil
	})
	return fault, err
}

func (ex *execution) duePayload(nonce uint64, m dueMessage) []byte {
	m.Type = RunDue
	text, err := codec.CompactJSON(m)
	invariant(err == nil, "encode %s: %v", RunDue, err)
	return fmt.Appendf(nil, `{"chain_id":%q,"public_key":"%s","nonce":%d,"messages":[%s]}`,
		ex.parent.params.chainID, ex.timekeeper, nonce, text)
}

// addDue adds a transaction for each message that has to come next.
func (b *blockBuilder) addDue() error {
	for !b.closed {
		w, err := b.execution.nextDue()
		if w == nil {
			return err
		}
		if err := b.addScheduled(w); err != nil {
			return err
		}
	}
	return nil
}

// addScheduled adds the transaction that executes a message, or else the one with its failure, or else the one that
// postpones it.
func (b *blockBuilder) addScheduled(w *scheduledMessage) error {
	typ := w.messageType()
	fault, refused, err := b.tryDue(typ, dueMessage{Timer: w.timer})
	if b.spec.OnScheduled != nil && err == nil {
		b.spec.OnScheduled(Scheduled{Type: typ, Name: w, Fault: fault})
	}
	if fault == nil || err != nil {
		return err
	}
	if !refused {
		fault, _, err = b.tryDue(typ, dueMessage{Timer: w.timer, Failed: shortReason(fault.Message)})
		if fault == nil || err != nil {
			return err
		}
	}
	fault, _, err = b.tryDue(typ, dueMessage{Timer: w.timer, Postponed: shortReason(fault.Message)})
	invariant(fault == nil || err != nil, "%s cannot be postponed: %v", w, fault)
	return err
}

func noRoomFault() *TxError {
	return txErrorf(Rejected, "limits.chain_bytes has no room for the writes of the messages that are due")
}

func shortReason(text string) string {
	return cmp.Or(strings.ToValidUTF8(text[:min(len(text), maxReasonBytes)], ""), "an error without a text")
}

// tryDue adds a transaction for a scheduled message of a type, unless there is a fault. refused means that the fault
// is the leader's own decision.
func (b *blockBuilder) tryDue(typ string, m dueMessage) (fault *TxError, refused bool, err error) {
	ex := b.execution
	cell, err := ex.overlay.account(ex.timekeeper)
	if err != nil {
		return nil, false, err
	}
	tx, fault := b.executor.decode(block.SignTx(b.executor.timekeeper, ex.duePayload(cell.account.nonce, m)))
	invariant(fault == nil, "decode %s: %v", RunDue, fault)
	if b.spec.Refuse != nil && m.Postponed == "" {
		if reason := b.spec.Refuse(tx.hash); reason != "" {
			b.closeIfWatched()
			return txErrorf(Rejected, "%s", reason), true, nil
		}
	}
	if m.Postponed == "" && slices.Contains(b.spec.Disabled, typ) {
		return disabledFault(typ), true, nil
	}
	// The steps of a migration are small and end by themselves. The other two forms write next to nothing.
	needsRoom := typ != "" && m.Failed == "" && m.Postponed == ""
	if needsRoom && b.undoneAccesses >= maxDueAccesses {
		// Undone work is in no block, so W2 does not bound it. The rest waits untried, and the clients follow.
		return noRoomFault(), true, nil
	}
	if err := b.announce(tx, func() string { return typ }); err != nil {
		return nil, false, err
	}
	before, progress := ex.overlay.accesses, ex.due
	fault, err = ex.attempt(func() (*TxError, error) { return ex.execute(tx) })
	ex.overlay.accesses = before
	if err = cmp.Or(err, b.announce(nil, nil)); fault != nil || err != nil {
		return fault, false, err
	}
	if needsRoom && !b.admitsWrites(tx) {
		b.undoneAccesses += ex.due.accesses - progress.accesses
		ex.undo()
		ex.due = progress
		return noRoomFault(), true, nil
	}
	b.txs = append(b.txs, tx.raw)
	b.format.bytes -= tx.Size()
	b.format.txs--
	b.left = remaining{bytes: min(b.left.bytes, b.format.bytes), txs: min(b.left.txs, b.format.txs)}
	return nil, false, nil
}
