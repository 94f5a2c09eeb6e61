package apptest

import "github.com/baton-ha/baton/node/chain/statemachine"

// A round is one more execution of a call into the application, whose result is compared with the first execution.
const (
	// fullRounds is the number of rounds for a small call. It has to be high, because a Go map with two entries is
	// iterated in its less common order only one time in eight.
	fullRounds = 100
	// minRounds is the minimum for Genesis and for a rejected transaction. A block needs no minimum, because it is also
	// applied and replayed.
	minRounds = 2

	// smallCost is the highest cost of a small call, in state accesses.
	smallCost = 256
	// largeBudget is the number of state accesses that the rounds of one large call may cost.
	largeBudget = 10_000
	// payloadBytesPerAccess converts the work of decoding a payload into state accesses.
	payloadBytesPerAccess = 100
)

// roundBudget decides how many rounds a call gets. It maps each [statemachine.Work.Call] to the number of keys and
// events that its large calls have written so far.
//
// A small call always gets [fullRounds]. A large call gets [largeBudget] divided by the sum of its cost and that
// number. The chunks of a fixture therefore get 10, 6, 5 and eventually 0 rounds, whereas a handler that mostly reads
// keeps its rounds. Loading a fixture takes no rounds away from other handlers.
type roundBudget map[string]int

// spend records calls that are executed together, and returns the highest number of rounds that any of them gets.
func (b roundBudget) spend(calls ...statemachine.Work) (rounds int) {
	for _, w := range calls {
		cost := w.Accesses + w.PayloadBytes/payloadBytesPerAccess
		if cost <= smallCost {
			rounds = fullRounds
			continue
		}
		rounds = max(rounds, largeBudget/(cost+b[w.Call]))
		b[w.Call] += w.Changes
	}
	return rounds
}

// runRepeatedly checks for nondeterminism by calling fn once per round, and then on a different date. Under
// [CheckTimeZones], it also calls fn in different time zones. If fn returns an error, the test fails.
func (c *Chain) runRepeatedly(rounds int, fn func() error) {
	c.t.Helper()
	var err error
	for i := 0; i < rounds && err == nil; i++ {
		err = fn()
	}
	if err == nil {
		c.otherDate(func() { err = fn() })
	}
	if err == nil && inZoneSubprocess() {
		err = inOtherZones(fn)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}
