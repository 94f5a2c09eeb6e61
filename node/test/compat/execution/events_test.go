package execution

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// eventFields returns the fields for an event of the given size, which is the length of its type and fields plus 16.
func eventFields(typ string, size int) any {
	return map[string]string{"a": text(size - len(typ) - len(`{"a":""}`) - 16)}
}

func emit(typ string, size int) handler {
	return func(ctx *chain.Context) error { return ctx.Emit(typ, eventFields(typ, size)) }
}

// emitMany returns a handler that emits size bytes of events, almost all of them for transfers.
func emitMany(size int) handler {
	const transferBytes = 201
	return func(ctx *chain.Context) error {
		left := size
		for ; left > 1000; left -= transferBytes {
			if err := transfer(alice.id, bob.id, "native", 1)(ctx); err != nil {
				return err
			}
		}
		return emit("note", left)(ctx)
	}
}

// nested returns a JSON object with the given number of levels.
func nested(levels int) json.RawMessage {
	return json.RawMessage(`{"a":` + strings.Repeat("[", levels-1) + strings.Repeat("]", levels-1) + `}`)
}

func eventCases(tr *transcript) {
	c := newChain(tr.t, newGenesis())
	run := func(name string, steps ...handler) { tr.check(name, c.run(all(steps...))) }
	emitValue := func(fields any) handler {
		return func(ctx *chain.Context) error { return ctx.Emit("note", fields) }
	}

	first := tr.check("first event", c.run(emit("note", 50)))
	quiet := tr.check("block without events", first.send(alice, noop))
	tr.check("events of two later transactions", quiet.build(
		quiet.tx(alice, c.message("a", all(emit("b", 50), emit("a", 50)))), quiet.tx(bob, c.message("b", emit("c", 50)))))
	run("event without fields", emitValue(nil))
	run("event with every kind of value", emitValue(richValue()))
	run("event with raw JSON", emitValue(json.RawMessage(`{ "b": 1.50, "a": "<\u0041>" }`)))
	run("event with a line separator in raw JSON", emitValue(json.RawMessage("{\"a\":\"\u2028\"}")))
	run("event with duplicate names in raw JSON", emitValue(json.RawMessage(`{"a":1,"a":2}`)))
	run("event with invalid UTF-8", emitValue(map[string]string{"a": "\xff"}))
	run("event with invalid UTF-8 in raw JSON", emitValue(json.RawMessage("{\"a\":\"\xff\"}")))
	run("event with an unpaired surrogate in raw JSON", emitValue(json.RawMessage(`{"a":"\ud83d"}`)))
	tr.limit("event with %d levels", 64, func(n int) outcome { return c.run(emitValue(nested(n))) })
	run("event that is a list", emitValue([]int{1}))
	run("event that cannot be encoded", emitValue(succeed))
	for _, typ := range []string{
		"", "not valid", "transfer", "fee", "mint", "burn", "timer.any", "bridge.any", "migration.done",
		"Transfer", "timer", "bridge", "migration.any",
	} {
		run(`event type "`+typ+`"`, emit(typ, 50))
	}
	tr.limit("event type of %d bytes", 64, func(n int) outcome { return c.run(emit(text(n), 100)) })

	tr.limit("event of %d bytes", 65_536, func(n int) outcome { return c.run(emit("note", n)) })
	tr.limit("%d bytes of events in two messages", 65_536, func(n int) outcome {
		return c.send(alice, c.message("a", emit("note", 1000)), c.message("b", emit("note", n-1000)))
	})
	tr.limit("%d bytes of events after another transaction", 65_536, func(n int) outcome {
		return c.build(c.tx(bob, c.message("a", emit("note", 1000))), c.tx(alice, c.message("b", emit("note", n))))
	})
	tr.limit("%d bytes of events, of which 1000 were rolled back", 65_536, func(n int) outcome {
		return c.run(all(ignoring(try(emit("note", 1000), reject)), emit("note", n-1000)))
	})
	run("oversized event is ignored", ignoring(emit("note", 65_537)))
	run("oversized event is ignored in Try", ignoring(try(emit("note", 65_537))), ignoring(try(set("a", 1))))

	// A balance change needs room for the largest possible event, of 336 bytes, within 2 MiB.
	const room = 2_097_152 - 336
	afterEvents := func(last handler) func(int) outcome {
		return func(n int) outcome { return c.run(all(emitMany(n), last)) }
	}
	tr.limit("Transfer after %d bytes of events", room, afterEvents(transfer(alice.id, bob.id, "gold", 1)))
	tr.limit("Mint after %d bytes of events", room, afterEvents(mint(alice.id, "gold", "1")))
	tr.limit("Burn after %d bytes of events", room, afterEvents(burn(alice.id, "gold", 1)))
	tr.check("Emit beyond 2 MiB of events", afterEvents(emit("note", 1000))(room))
	tr.limit("PayFee after %d bytes of events", room, afterEvents(payFee(alice.id, bob.id, "gold", 1)))
	oneMore := transfer(alice.id, bob.id, "gold", 1)
	tr.check("Transfer beyond 2 MiB of events is ignored", afterEvents(ignoring(oneMore))(room+1))
	tr.check("Transfer beyond 2 MiB of events is ignored in Try", afterEvents(ignoring(try(oneMore)))(room+1))
	tr.check("Transfer beyond 2 MiB of events in the block", c.build(
		c.tx(bob, c.message("a", emit("note", 1000))), c.tx(alice, c.message("b", all(emitMany(room), oneMore)))))

	largeEventCases(tr)

	g := newGenesis()
	g.Modules = []chain.Module{emitter{}}
	c = newChain(tr.t, g)
	// The events are rolled back to save the time for hashing them. They still count.
	emitInModule := func(size int) handler {
		return ignoring(try(func(ctx *chain.Context) error {
			_, err := ctx.Call("emitter", size)
			return err
		}, reject))
	}
	tr.limit("%d bytes of a module's events", 33_554_432, func(n int) outcome { return c.run(emitInModule(n)) })
	tr.limit("%d bytes of a module's events in a scheduled message", 33_554_432, func(n int) outcome {
		return c.run(schedule(time.Second, c.define("timer", emitInModule(n)))).prepared().build().withoutHash()
	})
}

// emitNotes returns a handler that emits size bytes of the application's own events.
func emitNotes(size int) handler {
	const noteBytes = 50_000
	steps := slices.Repeat([]handler{emit("note", noteBytes)}, size/noteBytes)
	return all(append(steps, emit("note", size%noteBytes))...)
}

// largeEventCases upgrades to a version that sets LargeEvents, and then to a version that does not.
func largeEventCases(tr *transcript) {
	const total, single = 2_097_152, 65_536
	migrate := func(version string, size int) chain.App {
		return chain.App{
			Version: version, LargeEvents: true, Handlers: chain.Handlers{chain.OnMigrate("1", emitNotes(size))},
		}
	}
	c := newChain(tr.t, newGenesis(), chain.App{Version: "1"}, chain.App{Version: "large", LargeEvents: true},
		chain.App{Version: "3"}, migrate("migrates", 1_010_000), migrate("overflows", total+1))
	notes := func(c testChain) func(int) outcome { return func(n int) outcome { return c.run(emitNotes(n)) } }
	tr.limit("%d bytes of events before LargeEvents", single, notes(c))
	tr.check("LargeEvents: a migration emits 1 MB", c.upgrade("migrates"))
	tr.check("LargeEvents: a migration emits more than 2 MiB", c.upgrade("overflows"))

	c = c.upgrade("large").prepared()
	tr.limit("LargeEvents: event of %d bytes", single, func(n int) outcome { return c.run(emit("note", n)) })
	tr.limit("LargeEvents: %d bytes of events", total, notes(c))
	tr.limit("LargeEvents: %d bytes of events in two messages", total, func(n int) outcome {
		return c.send(alice, c.message("a", emit("note", 1000)), c.message("b", emitNotes(n-1000)))
	})
	tr.limit("LargeEvents: %d bytes of events after another transaction", total, func(n int) outcome {
		return c.build(c.tx(bob, c.message("a", emit("note", 1000))), c.tx(alice, c.message("b", emitNotes(n))))
	})
	tr.limit("LargeEvents: %d bytes of events, of which 10000 are transfers", total, func(n int) outcome {
		return c.run(all(emitMany(10_000), emitNotes(n-10_000)))
	})
	tr.limit("LargeEvents: %d bytes of events, of which 1000 were rolled back", total, func(n int) outcome {
		return c.run(all(ignoring(try(emit("note", 1000), reject)), emitNotes(n-1000)))
	})
	tr.limit("LargeEvents: %d bytes of events in a scheduled message", total, func(n int) outcome {
		return c.run(schedule(time.Second, c.define("timer", emitNotes(n)))).prepared().build().withoutHash()
	})
	tr.limit("LargeEvents: Transfer after %d bytes of events", total-336, func(n int) outcome {
		return c.run(all(emitNotes(n), transfer(alice.id, bob.id, "gold", 1)))
	})
	tr.check("LargeEvents: events beyond 2 MiB are ignored", c.run(ignoring(emitNotes(total+1))))
	tr.check("LargeEvents: events beyond 2 MiB are ignored in Try", c.run(ignoring(try(emitNotes(total+1)))))

	tr.limit("%d bytes of events after LargeEvents", single, notes(c.upgrade("3").prepared()))
}

// emitter is a module that emits an event of the requested size. Only a module can reach the limit on all events of a
// transaction. It omits the methods that these cases never call.
type emitter struct{ statemachine.Rules }

func (emitter) Name() string                                             { return "emitter" }
func (e emitter) Clone() chain.Module                                    { return e }
func (emitter) Validate(*chain.Genesis, func(string, ...any))            {}
func (emitter) Genesis(*chain.Genesis, func(key, value []byte)) []string { return nil }
func (emitter) Wallets() bool                                            { return false }
func (emitter) Messages() []statemachine.ModuleMessageType               { return nil }

func (e emitter) Params(func([]byte) ([]byte, bool, error), statemachine.CoreParams) (any, error) {
	return e, nil
}

func (emitter) Call(h statemachine.Host, size any) (any, error) {
	h.Emit("note", eventFields("note", size.(int)))
	return nil, nil
}
