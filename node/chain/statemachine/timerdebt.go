package statemachine

import "github.com/baton-ha/baton/node/chain"

// TimerDebt keeps clients from scheduling messages faster than the chain runs them (internals/execution.md W6). It
// applies only while messages are overdue, which means that a block has reached its limits (W2) before it has run all
// due messages.
//
// Each message that a client schedules adds to the debt, and each message that runs repays it. A transaction of any
// size may go ahead once the debt is repaid. That can take long after a large transaction, so the other accounts may
// overtake: they share up to half of the repayments, and a transaction waits only until that share covers its own cost.
//
// The debt is the leader's own policy, and does not affect block validity. The zero value is a valid start for a new
// leader, which then includes at most one transaction earlier than its predecessor would have.
type TimerDebt struct {
	owed   int             // messages that have yet to run; negative if the block being built has run more
	debtor chain.PublicKey // the account whose transaction caused most of owed
	credit int             // messages that have run, and that no overtaking transaction has spent yet
}

const (
	// debtPerTimer is the debt for each message that a client schedules. If it were 1, clients could replace every
	// message that runs, and an existing backlog would never shrink.
	debtPerTimer = 2
	// creditPerDebt is the credit that an overtaking transaction spends for each unit of debt that it adds. If it were
	// 1, small transactions could keep the debt from shrinking, and would starve the large ones.
	creditPerDebt = 2
)

// admits reports whether sender may schedule the given number of messages while others are overdue.
func (d *TimerDebt) admits(sender chain.PublicKey, timers int) bool {
	return d.owed < 0 || sender != d.debtor && d.credit >= timers*debtPerTimer*creditPerDebt
}

// WasDeferred reports whether [Executor.Build] has ever left t out of a block because of the [TimerDebt].
func (t *Tx) WasDeferred() bool { return t.deferredTimers.Load() > 0 }

// maybeDefer reports whether tx, which schedules the given number of messages, has to wait for a later block. The block
// stays open for the transactions of other accounts.
func (b *blockBuilder) maybeDefer(tx *Tx, timers int) (deferred bool, err error) {
	if timers == 0 || b.spec.TimerDebt == nil || b.timerDebt().admits(tx.sender, timers) {
		return false, nil
	}
	if b.deferred == nil { // otherwise an earlier transaction has already found overdue messages
		if overdue, err := b.execution.hasOverdue(); !overdue {
			return false, err
		}
		b.deferred = map[chain.PublicKey]bool{}
	}
	b.deferred[tx.sender] = true
	tx.deferredTimers.Store(int64(timers))
	return true, nil
}

// timerDebt returns the debt at this point of the block.
func (b *blockBuilder) timerDebt() *TimerDebt {
	run := b.execution.due.count - b.repaid
	b.repaid += run
	b.debt.owed -= run
	b.debt.credit += run
	return &b.debt
}

// chargeTimers adds the messages that an included transaction has scheduled to the debt.
func (b *blockBuilder) chargeTimers(tx *Tx, timers int) {
	d, cost := b.timerDebt(), timers*debtPerTimer
	if cost > max(d.owed, b.newDebt) {
		d.debtor = tx.sender
	}
	d.owed += cost
	d.credit = max(0, d.credit-cost*creditPerDebt)
	b.newDebt += cost
}

// settleTimerDebt stores the debt that remains after the block, whose resulting state is next.
func (b *blockBuilder) settleTimerDebt(next *State) {
	if b.spec.TimerDebt == nil {
		return
	}
	d := b.timerDebt()
	if dueMs, waits := next.NextDue(); waits && dueMs <= next.timeMs {
		d.owed = max(0, d.owed)
		d.credit = min(d.credit, d.owed) // a quiet period must not save up for a burst
	} else {
		// The block's own messages are not due yet, but may be overdue in the next block.
		d.owed, d.credit = b.newDebt, 0
	}
	*b.spec.TimerDebt = *d
}

// hasOverdue reports whether a message is still due after the block's scheduled messages have run.
func (ex *execution) hasOverdue() (bool, error) {
	p := ex.parent.params
	if p.dueMs == 0 || p.dueMs > ex.timeMs || ex.due.done {
		return false, nil
	}
	first, err := ex.overlay.earliestTimer(p.upgradeCount())
	return first.timer != 0 && first.dueMs <= ex.timeMs, err
}
