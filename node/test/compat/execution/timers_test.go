package execution

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

func schedule(delay time.Duration, message any) handler {
	return func(ctx *chain.Context) error { return scheduleAt(ctx.Time().Add(delay), message)(ctx) }
}

func scheduleAt(t time.Time, message any) handler {
	return func(ctx *chain.Context) error {
		_, err := ctx.Schedule(t, message)
		return err
	}
}

func cancel(timer chain.Timer) handler {
	return func(ctx *chain.Context) error {
		_, err := ctx.CancelTimer(timer)
		return err
	}
}

// callOfSize returns a message whose JSON has n bytes.
func callOfSize(n int) call {
	return call{Name: "timer", Pad: text(n - len(`{"type":"call","name":"timer","pad":""}`))}
}

// scheduled returns the chain with one message for each handler, all due in the next block.
func (c testChain) scheduled(handlers ...handler) testChain {
	c.t.Helper()
	var steps []handler
	for i, fn := range handlers {
		steps = append(steps, schedule(time.Second, c.define(fmt.Sprint("timer", i), fn)))
	}
	return c.run(all(steps...)).prepared()
}

// afterMs returns a case that builds a block without client transactions, n milliseconds after the latest block.
func (c testChain) afterMs(n int) outcome {
	return c.after(time.Duration(n) * time.Millisecond).build()
}

type reminder struct {
	Amounts []chain.Amount `json:"amounts"`
}

func timerCases(tr *transcript) {
	c := newChain(tr.t, newGenesis(), chain.App{Version: "1", Handlers: chain.Handlers{
		chain.OnTime("remind", func(ctx *chain.Context, m reminder) error { return observe(ctx, m) }),
	}})
	schedulingCases(tr, c)
	timerFailureCases(tr, c)
	timerLimitCases(tr, c)
	forgedTimerCases(tr, c)
}

func schedulingCases(tr *transcript, c testChain) {
	timer := c.define("timer", func(ctx *chain.Context) error {
		return observe(ctx, ctx.Sender(), ctx.Signers(), ctx.TxHash(), ctx.Height(), ctx.TimeMs(), ctx.ScheduledTime())
	})
	waiting := tr.check("schedule in 5 s", c.run(schedule(5*time.Second, timer)))
	tr.limit("due in 5 s, after %d ms", 4999, waiting.afterMs)
	tr.check("due in 5 s, after an hour", waiting.after(time.Hour).build())
	tr.check("due message runs before a client's transaction", waiting.after(time.Hour).run(set("observed", 1)))
	tr.limit("due in 5 s and 1 ns, after %d ms", 5000, c.run(schedule(5*time.Second+1, timer)).prepared().afterMs)
	tr.limit("due in the past, after %d ms", 0, c.run(schedule(-time.Hour, timer)).prepared().afterMs)
	tr.limit("schedule in the year %d", 9999, func(year int) outcome {
		return c.run(scheduleAt(time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC), timer))
	})
	tr.limit("schedule %d bytes", 8192, func(n int) outcome { return c.run(schedule(0, callOfSize(n))) })
	tr.check("schedule an unknown message", c.run(schedule(0, struct{}{})))
	tr.check("schedule a built-in message", c.run(schedule(0, map[string]string{"type": "noop"})))
	tr.check("schedule a message that cannot be decoded", c.run(schedule(0, reminder{[]chain.Amount{{}}})))
	tr.check("schedule invalid UTF-8", c.run(schedule(0, call{Name: "\xff"})))
	tr.check("OnTime message runs", c.run(schedule(0, reminder{[]chain.Amount{amount("5")}})).prepared().build())

	canceled := tr.check("cancel a timer twice", waiting.run(func(ctx *chain.Context) error {
		first, err1 := ctx.CancelTimer(1)
		second, err2 := ctx.CancelTimer(1)
		return errors.Join(err1, err2, observe(ctx, first, second))
	}))
	tr.check("canceled message does not run", canceled.after(time.Hour).build())
	tr.check("message cancels the next one", c.scheduled(cancel(2), emit("note", 50)).build())
	tr.check("message schedules another one for the same time", c.scheduled(schedule(0, timer)).build())
	note := func(typ string) call { return c.define(typ, emit(typ, 50)) }
	tr.check("order by time and then by timer", c.run(all(
		schedule(2*time.Second, note("b")), schedule(2*time.Second, note("c")), schedule(time.Second, note("a")),
	)).prepared().after(time.Hour).build())
}

func timerFailureCases(tr *transcript, c testChain) {
	failing := func(err error) outcome {
		return c.scheduled(all(set("a", 1), emit("note", 50), func(*chain.Context) error { return err })).build()
	}
	rejection := chain.Reject("refused", "refused")
	tr.check("message rejects", failing(rejection))
	tr.check("message wraps a rejection", failing(fmt.Errorf("wrapped: %w", rejection)))
	tr.check("message joins two rejections", failing(errors.Join(rejection, rejection)))
	tr.check("message joins a rejection and a failure", failing(errors.Join(rejection, errors.New("failure"))))
	tr.check("message rejects for now", failing(chain.RejectRetryable("later", "later")))
	tr.check("message fails with a long reason", failing(errors.New(text(600))))
	tr.check("message panics", c.scheduled(panics).build().withoutHash())
	tr.check("message lacks funds", c.scheduled(burn(alice.id, "gold", 51)).build().withoutHash())
	tr.check("message asks an oracle", c.scheduled(load("1")).build().withoutHash())
	withoutReason := c.tx(timekeeper, `{"type":"run_timer","timer":1}`).Hash()
	tr.check("TxHash of a failing message omits the reason", c.scheduled(func(ctx *chain.Context) error {
		if ctx.TxHash() == withoutReason {
			return reject(ctx)
		}
		return nil
	}).build())

	postponed := c.scheduled(func(ctx *chain.Context) error {
		if ctx.Time().Equal(ctx.ScheduledTime()) {
			return fail(ctx)
		}
		return emit("note", 50)(ctx)
	}).build().prepared()
	tr.limit("postponed message, after %d ms", 59_999, postponed.afterMs)
	tr.check("cancel a postponed message", postponed.run(cancel(1)))
	tr.check("postponed message is due together with another",
		postponed.run(schedule(59*time.Second, c.define("other", emit("other", 50)))).prepared().after(time.Hour).build())
	tr.check("postponed message runs between others", postponed.run(all(
		schedule(time.Hour, c.define("late", emit("late", 50))), schedule(time.Second, c.define("early", emit("early", 50))),
	)).prepared().after(2*time.Hour).build())

	c = tr.check("message fails", c.scheduled(fail).build())
	for i, minutes := range []int{1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 1024} {
		tr.limit(fmt.Sprintf("retry %d, after %%d ms", i+1), minutes*60_000-1, c.afterMs)
		c = c.afterMs(minutes * 60_000).prepared()
	}
}

func timerLimitCases(tr *transcript, c testChain) {
	due := func(n int) testChain { return c.scheduled(slices.Repeat([]handler{succeed}, n)...) }
	tr.check("256 due messages", due(256).build())
	rest := tr.check("257 due messages and a client's transaction", due(257).send(bob, noop))
	tr.check("257th due message", rest.build())
	tr.check("257 due messages, of which one rejects and one fails",
		c.scheduled(append([]handler{reject, fail}, slices.Repeat([]handler{succeed}, 255)...)...).build())
	tr.limit("third message after %d accesses in two messages", 9999, func(n int) outcome {
		return c.scheduled(spending(5000), spending(n-5000), succeed).build()
	})
	tr.limit("second message after %d accesses", 9999, func(n int) outcome { return c.scheduled(spending(n), succeed).build() })
	tr.limit("second message after a failure with %d accesses", 9999, func(n int) outcome {
		return c.scheduled(all(spending(n), reject), succeed).build()
	})
	tr.limit("second message after %d bytes of events", 1_048_575, func(n int) outcome {
		return c.scheduled(emitMany(n), succeed).build()
	})
	small := newChain(tr.t, newSmallGenesis())
	tr.limit("message with %d accesses of 1000", 1000, func(n int) outcome {
		return small.scheduled(spending(n)).build().withoutHash()
	})
}

func forgedTimerCases(tr *transcript, c testChain) {
	runTimer := func(from wallet, fields string) *block.Tx { return c.tx(from, `{"type":"run_timer",`+fields+`}`) }
	first := runTimer(timekeeper, `"timer":1`)

	good := c.scheduled(succeed, succeed)
	tr.check("block omits a due message at its end", good.forge(first))
	tr.check("block puts a client's transaction before a due message", good.forge(first, c.tx(bob, noop)))
	tr.check("block runs the second message first", good.forge(runTimer(timekeeper, `"timer":2`)))
	tr.check("block runs a message early", good.after(999*time.Millisecond).forge(first))
	tr.check("block runs a message from another account", good.forge(runTimer(bob, `"timer":1`)))
	tr.check("block claims that a good message fails", good.forge(runTimer(timekeeper, `"timer":1,"failed":"x"`)))
	tr.check("block has an empty reason for a good message", good.forge(runTimer(timekeeper, `"timer":1,"failed":""`)))
	tr.limit("block postpones with a reason of %d bytes", 512, func(n int) outcome {
		return good.forge(runTimer(timekeeper, `"timer":1,"postponed":"`+text(n)+`"`))
	})
	tr.check("timekeeper sends another message", c.send(timekeeper, c.message("main", succeed)))

	bad := c.scheduled(reject)
	tr.check("block claims that a bad message succeeds", bad.forge(first))
	tr.check("block postpones a bad message without running it", bad.forge(runTimer(timekeeper, `"timer":1,"postponed":"x"`)))
	tr.check("block has both kinds of reason", bad.forge(runTimer(timekeeper, `"timer":1,"failed":"x","postponed":"x"`)))
	tr.limit("block records a failure with a reason of %d bytes", 512, func(n int) outcome {
		return bad.forge(runTimer(timekeeper, `"timer":1,"failed":"`+text(n)+`"`))
	})
}
