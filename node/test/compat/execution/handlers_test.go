package execution

import (
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

func get(key string) handler {
	return func(ctx *chain.Context) error {
		_, _, err := ctx.Get([]byte(key))
		return err
	}
}

func remove(key string) handler {
	return func(ctx *chain.Context) error { return ctx.Delete([]byte(key)) }
}

func handlerCases(tr *transcript) {
	c := newChain(tr.t, newGenesis())
	run := func(name string, steps ...handler) { tr.check(name, c.run(all(steps...))) }
	effects := all(set("a", 1), mint(bob.id, "silver", "1"), transfer(alice.id, nobody.id, "gold", 50), emit("note", 30),
		schedule(time.Hour, c.define("later", succeed)))

	run("context of a transaction", func(ctx *chain.Context) error {
		return observe(ctx, ctx.Sender(), ctx.Signers(), ctx.TxHash(), ctx.IdempotencyKey(), ctx.Height(), ctx.TimeMs(),
			ctx.Time(), ctx.ScheduledTime())
	})
	failAfterEffects := func(name string, failure handler) {
		tr.check("handler "+name+" after a message with effects",
			c.build(c.tx(alice, c.message("first", effects), c.message("second", failure)), c.tx(bob, noop)))
	}
	failAfterEffects("rejects", reject)
	failAfterEffects("fails", fail)
	failAfterEffects("panics", panics)
	failAfterEffects("exits", func(*chain.Context) error { runtime.Goexit(); return nil })
	run("Reject panics for an invalid code", func(*chain.Context) error { return chain.Reject("not valid", "") })
	run("call a missing module", func(ctx *chain.Context) error {
		_, err := ctx.Call("missing", nil)
		return err
	})

	run("Try keeps a success", try(effects))
	run("Try rolls back a failure", ignoring(try(effects, reject)))
	run("Try keeps earlier changes", effects, ignoring(try(set("a", 2), burn(bob.id, "silver", 1), reject)))
	run("Try issues a timer again", ignoring(try(effects, reject)), effects)
	run("inner Try fails", try(set("b", 1), ignoring(try(effects, remove("b"), reject))))
	run("outer Try fails", ignoring(try(try(effects), reject)))
	run("Try passes on a panic", ignoring(try(panics)))
	run("Try rolls back a recovered panic", func(ctx *chain.Context) error {
		defer func() { _ = recover() }()
		return try(effects, panics)(ctx)
	})

	// A state key is "x/test", a zero byte and the application's key, and has at most 512 bytes.
	tr.limit("key of %d bytes", 505, func(n int) outcome { return c.run(set(text(n), 1)) })
	tr.limit("value of %d bytes", 1_048_576, func(n int) outcome { return c.run(set("a", n)) })
	run("set an empty key", set("", 1))
	run("set an empty value", set("a", 0))
	run("set a nil value", func(ctx *chain.Context) error { return ctx.Set([]byte("a"), nil) })
	run("get and delete invalid keys", get(""), remove(""), get(text(506)), remove(text(506)))
	run("modify the result of Get", set("a", 1), func(ctx *chain.Context) error {
		value, _, err := ctx.Get([]byte("a"))
		clear(value)
		return err
	})
	run("modify a value after Set", func(ctx *chain.Context) error {
		value := []byte("x")
		defer clear(value)
		return ctx.Set([]byte("a"), value)
	})

	filled := c.run(all(set("a", 0), set("b", 1), set("c", 2), set("d", 3), set("\xff", 4))).prepared()
	rangeCases(tr, filled, "Range", (*chain.Context).Range)
	rangeCases(tr, filled, "RangeReverse", (*chain.Context).RangeReverse)
}

type rangeMethod func(ctx *chain.Context, from, to []byte, fn func(key, value []byte) bool) error

func rangeCases(tr *transcript, c testChain, direction string, walk rangeMethod) {
	// visit calls during for each entry, and stops when it fails.
	visit := func(from, to []byte, during handler) handler {
		return func(ctx *chain.Context) error {
			var seen []string
			err := walk(ctx, from, to, func(key, value []byte) bool {
				seen = append(seen, fmt.Sprintf("%q=%q", key, value))
				return during(ctx) == nil
			})
			return errors.Join(err, observe(ctx, seen))
		}
	}
	run := func(name string, steps ...handler) { tr.check(direction+" "+name, c.run(all(steps...))) }
	changes := all(remove("b"), remove("c"), set("bb", 5), set("d", 6))
	run("without bounds", visit(nil, nil, succeed))
	run("with bounds", visit([]byte("b"), []byte("d"), succeed))
	run("with swapped bounds", visit([]byte("d"), []byte("b"), succeed))
	run("with an empty upper bound", visit(nil, []byte{}, succeed))
	run("with long bounds", visit([]byte("a"+text(600)), []byte("c"+text(600)), succeed))
	run("that stops", visit(nil, nil, reject))
	run("after changes", changes, visit(nil, nil, succeed))
	run("after changes that were rolled back", ignoring(try(changes, visit(nil, nil, succeed), reject)), visit(nil, nil, succeed))
	run("during changes", visit(nil, nil, changes))
}
