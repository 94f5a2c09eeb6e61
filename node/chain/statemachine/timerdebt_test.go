package statemachine

import (
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// spawn is a scheduled message that schedules Children copies of itself without a delay.
type spawn struct {
	Children uint64 `json:"children"`
}

// seed is a message that schedules Count spawn messages, to run In milliseconds after its block.
type seed struct {
	In       uint64 `json:"in"`
	Count    uint64 `json:"count"`
	Children uint64 `json:"children"`
}

func executeSeed(ctx *chain.Context, m seed) error {
	for range m.Count {
		if _, err := ctx.Schedule(ctx.Time().Add(time.Duration(m.In)*time.Millisecond), spawn{m.Children}); err != nil {
			return err
		}
	}
	return nil
}

func newSpawnerApp(version string, more ...chain.Handler) chain.App {
	return schedulerApp(version, append(chain.Handlers{
		chain.On("seed", executeSeed),
		chain.OnTime("spawn", func(ctx *chain.Context, m spawn) error {
			return executeSeed(ctx, seed{Count: m.Children, Children: m.Children})
		}),
	}, more...))
}

const dayMs = 24 * 60 * 60 * 1000

// offer builds the next block with one candidate, and reports whether the block includes it.
func (l *timedChain) offer(m seed) bool {
	l.t.Helper()
	_, results := l.after(chain.StepPause, l.tx(m))
	if o := results[0].Outcome; o != OutcomeIncluded && o != OutcomeBlockFull {
		l.t.Fatalf("%+v: %+v, want it to be included or to wait", m, results[0])
	}
	return results[0].Outcome == OutcomeIncluded
}

// overdue counts the messages that were due in the latest block, but did not run.
func (l *timedChain) overdue() (n int) {
	l.t.Helper()
	prefix, end := []byte(keyQueuePrefix), (&scheduledMessage{queuedMs: l.state.TimeMs() + 1}).queueKey()
	must(l.t, l.state.tree.Range(prefix, end, func(_, _ []byte) bool { n++; return true }))
	return n
}

// Long holds become due together, while a client keeps scheduling more than a block can run.
func TestBacklogShrinksUnderLoad(t *testing.T) {
	const backlog, batch = 8 * maxScheduled, 300
	l := newTimedChain(t, newSpawnerApp("a"))
	l.spec.TimerDebt = new(TimerDebt)
	for range 4 {
		if !l.offer(seed{In: dayMs, Count: backlog / 4}) {
			t.Fatal("a transaction waits although no message is due")
		}
	}
	l.nowMs += dayMs
	// Clients get half of the capacity, so the backlog takes twice as long as on an idle chain.
	included, limit := 0, 2*(backlog+batch)/maxScheduled
	for blocks := 0; blocks == 0 || l.overdue() > 0; blocks++ {
		if blocks > limit {
			t.Fatalf("%d of %d messages are still overdue after %d blocks", l.overdue(), backlog, blocks)
		}
		if l.offer(seed{Count: batch}) {
			included++
		}
	}
	if included < 2 {
		t.Errorf("only %d transactions were included while the backlog shrank", included)
	}
}

func TestBacklogDoesNotLockOutClients(t *testing.T) {
	const (
		blocks = 9
		// batch is the number of messages per transaction. Its debt takes three full blocks to repay.
		batch = 3 * maxScheduled / debtPerTimer
	)
	for name, c := range map[string]struct {
		background seed
		outage     time.Duration
		migrate    bool
		want       int // included transactions, of one per block
	}{
		"a message reschedules itself":        {background: seed{Count: 1, Children: 1}, want: blocks},
		"exactly a block of them does":        {background: seed{Count: maxScheduled, Children: 1}, want: blocks},
		"more than a block of them does":      {background: seed{Count: maxScheduled + 1, Children: 1}, want: blocks / 3},
		"messages multiply":                   {background: seed{Count: maxScheduled + 1, Children: 2}, want: blocks / 3},
		"a migration runs":                    {migrate: true, want: blocks},
		"an outage has left messages overdue": {background: seed{In: dayMs, Count: 3000}, outage: 48 * time.Hour, want: blocks / 3},
	} {
		t.Run(name, func(t *testing.T) {
			m := newItemMaps()
			l := newTimedChain(t, newSpawnerApp("a", m.fills()), newSpawnerApp("b", chain.Uses(m.items)))
			l.send(c.background)
			if c.migrate {
				l.send(fill{0, (blocks + 1) * stepEntries})
				if fault := l.upgrade("b"); fault != nil {
					t.Fatal(fault)
				}
			}
			l.nowMs += c.outage.Milliseconds()
			l.spec.TimerDebt = new(TimerDebt)
			included := 0
			for range blocks {
				if l.offer(seed{In: 7 * dayMs, Count: batch}) {
					included++
				}
			}
			if included != c.want {
				t.Errorf("%d of %d blocks include the transaction, want %d", included, blocks, c.want)
			}
			if dueMs, _ := l.state.NextDue(); dueMs > l.nowMs+chain.StepPause.Milliseconds() {
				t.Error("the background work ended before the test did")
			}
		})
	}
}

// sweep is a scheduled message that uses up a block's state accesses, and then schedules itself again.
type sweep struct{}

// newSweptChain returns a chain on which messages are always overdue, and only one runs per block. Its user has just
// scheduled imported messages for next month.
func newSweptChain(t *testing.T, imported uint64) *timedChain {
	t.Helper()
	type startSweeps struct{}
	const sweeps = 8
	rows := chain.NewMap[string, string]("rows")
	l := newTimedChain(t, newSpawnerApp("a", chain.Uses(rows),
		chain.OnAdmit(func(*chain.Context, chain.TxInfo) error { return nil }),
		chain.On("start", func(ctx *chain.Context, _ startSweeps) (err error) {
			for i := 0; i < sweeps && err == nil; i++ {
				_, err = ctx.Schedule(ctx.Time(), sweep{})
			}
			return err
		}),
		chain.OnTime("sweep", func(ctx *chain.Context, m sweep) error {
			for range maxTimerAccesses / 2 {
				if _, _, err := rows.Get(ctx, "absent"); err != nil {
					return err
				}
			}
			_, err := ctx.Schedule(ctx.Time(), m)
			return err
		})))
	l.send(startSweeps{})
	l.spec.TimerDebt = new(TimerDebt)
	if !l.offer(seed{In: 30 * dayMs, Count: imported}) || l.overdue() == 0 {
		t.Fatalf("want the import to be included while messages are overdue, of which there are %d", l.overdue())
	}
	return l
}

// txOf returns the next transaction of another account.
func (l *timedChain) txOf(user wallet, m seed) *Tx {
	l.t.Helper()
	own := l.user
	defer func() { l.user = own }()
	l.user = user
	return l.tx(m)
}

// One account schedules 5,000 messages, and tries to schedule as many again. Another account waits only for its own
// messages, whereas the first account has to repay its debt.
func TestDebtFallsOnItsCause(t *testing.T) {
	const imported = 5000
	l := newSweptChain(t, imported)
	debtorTxs := []*Tx{l.tx(seed{In: dayMs, Count: imported}), l.tx(seed{In: dayMs, Count: 1})} // with the same nonce
	for _, timers := range []int{1, 3, 1} {
		tx := l.txOf(newWallets(2)[1], seed{In: dayMs, Count: uint64(timers)})
		for blocks, limit := 1, timers*debtPerTimer*creditPerDebt; ; blocks++ {
			_, results := l.after(chain.StepPause, append(debtorTxs, tx)...)
			if results[0].Outcome != OutcomeBlockFull || results[1].Outcome != OutcomeBlockFull {
				t.Fatalf("got %+v, want the debtor to wait", results)
			}
			if results[2].Outcome == OutcomeIncluded {
				break
			}
			if blocks == limit {
				t.Fatalf("%d messages of another account still wait after %d blocks: %+v", timers, blocks, results[2])
			}
		}
	}
}

// Accounts are free, so a client can overtake with a new account in every block. That must neither outrun the chain nor
// starve a large transaction.
func TestOvertakingLeavesHalfOfTheRepayments(t *testing.T) {
	const imported = 10
	const limit = 2*imported*debtPerTimer + 1 // in blocks, each of which runs one message
	l := newSweptChain(t, imported)
	large, overtaken := l.tx(seed{In: dayMs, Count: imported}), 0
	for _, user := range newWallets(1 + limit)[1:] {
		_, results := l.after(chain.StepPause, large, l.txOf(user, seed{In: dayMs, Count: 1}))
		if results[0].Outcome == OutcomeIncluded {
			if overtaken == 0 {
				t.Error("no transaction overtook the large transaction")
			}
			return
		}
		if results[1].Outcome == OutcomeIncluded {
			overtaken++
		}
	}
	t.Errorf("the large transaction still waits after %d blocks, in which %d others overtook it", limit, overtaken)
}

func TestDebtDelaysOnlyTransactionsThatSchedule(t *testing.T) {
	l := newTimedChain(t, newSpawnerApp("a"))
	l.spec.TimerDebt = new(TimerDebt)
	l.send(seed{Count: 4 * maxScheduled})
	if l.offer(seed{Count: 1}) {
		t.Error("a transaction scheduled a message before the debt was repaid")
	}
	if !l.offer(seed{Count: 0}) || l.overdue() == 0 {
		t.Errorf("a transaction that schedules nothing waited for the backlog, of which %d are left", l.overdue())
	}
}

// The leader executes a deferred transaction in vain only once, however many blocks it waits for. The account's next
// transaction waits too, and is not reported as missing a nonce, which would make it time out.
func TestDeferredTxIsNotExecutedWhileItWaits(t *testing.T) {
	type counted struct{}
	executions := 0
	l := newTimedChain(t, newSpawnerApp("a", chain.On("counted", func(ctx *chain.Context, _ counted) error {
		executions++
		return executeSeed(ctx, seed{Count: 1})
	})))
	l.spec.TimerDebt = new(TimerDebt)
	l.send(seed{Count: 4 * maxScheduled})
	first := l.tx(counted{})
	second := mustParse(t, l.leader, l.user.messages(first.Nonce()+1, 0, `{"type":"counted"}`))[0]
	for range 3 {
		_, results := l.after(time.Millisecond, first, second)
		if results[0].Outcome != OutcomeBlockFull || results[1].Outcome != OutcomeBlockFull || executions != 1 {
			t.Fatalf("got %+v after %d executions, want both to wait after 1", results, executions)
		}
	}
	_, results := l.after(time.Millisecond, first, second)
	if results[0].Outcome != OutcomeIncluded || results[1].Outcome != OutcomeIncluded {
		t.Errorf("got %+v after the backlog has ended, want both to be included", results)
	}
}

// A leader that knows nothing of its predecessor's debt includes one transaction early, and then catches up.
func TestNewLeaderNeedsNoDebt(t *testing.T) {
	const batch = 2 * maxScheduled
	l := newTimedChain(t, newSpawnerApp("a"))
	l.spec.TimerDebt = new(TimerDebt)
	l.send(seed{Count: batch})

	l.spec.TimerDebt = new(TimerDebt)
	first := l.tx(seed{Count: batch})
	second := mustParse(t, l.leader, l.user.messages(first.Nonce()+1, 0, `{"type":"seed","in":0,"count":1,"children":0}`))[0]
	_, results := l.after(time.Millisecond, first, second)
	if results[0].Outcome != OutcomeIncluded || results[1].Outcome != OutcomeBlockFull {
		t.Fatalf("the new leader's first block has the results %+v, want only the first transaction", results)
	}
	for blocks := 0; !l.offer(seed{Count: batch}); blocks++ {
		if blocks > batch*debtPerTimer/maxScheduled {
			t.Fatalf("the next transaction still waits after %d blocks", blocks)
		}
	}
	if n := l.overdue(); n > 0 {
		t.Errorf("the new leader included another transaction while %d messages were overdue", n)
	}
}
