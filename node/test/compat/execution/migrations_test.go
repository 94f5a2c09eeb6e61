package execution

import (
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

func using(version string, maps ...chain.Collection) chain.App {
	return chain.App{Version: version, Handlers: chain.Handlers{chain.Uses(maps...)}}
}

func markMoved(key uint64, v item) (uint64, item) { return key, item{Owner: v.Owner, Text: "moved"} }

func migrationCases(tr *transcript) {
	movingMapCases(tr)
	migrationStepCases(tr)
	deepValueCases(tr)
	stepAccessCases(tr)
}

// stepAccessCases end a step by its accesses after many entries, so the hash depends on the exact charge for each.
func stepAccessCases(tr *transcript) {
	old := chain.NewMap("old", newOwnerIndex())
	byLength := chain.NewIndex("length", func(_ uint64, v item) int64 { return int64(len(v.Text)) })
	indexed := chain.MovedMap("indexed", old, func(key uint64, v item) (uint64, item) { return key, v }, nil,
		newOwnerIndex(), byLength)
	rekeyed := chain.MovedMap("rekeyed", old,
		func(key uint64, v item) (int64, item) { return -int64(key), v },
		func(key int64) (uint64, bool) { return uint64(-key), key <= 0 })
	var entries []handler
	for key := range uint64(120) {
		entries = append(entries, put(old, key, item{Owner: "a", Text: text(5000)}))
	}
	c := newChain(tr.t, newGenesis(), using("1", old), using("indexed", indexed), using("rekeyed", rekeyed)).
		run(all(entries...)).prepared()
	for _, version := range []string{"indexed", "rekeyed"} {
		first := tr.check(version+" map: step ends by its accesses", c.upgrade(version).prepared().build())
		tr.check(version+" map: next step", first.build())
	}
}

// deepValueCases converts the deepest value that a client can store into a value with one more level.
func deepValueCases(tr *transcript) {
	type wrapper struct {
		Document json.RawMessage `json:"document"`
	}
	old := chain.NewMap[uint64, json.RawMessage]("old")
	wrapped := chain.MovedMap("wrapped", old,
		func(key uint64, v json.RawMessage) (uint64, wrapper) { return key, wrapper{v} }, nil)
	c := newChain(tr.t, newGenesis(), using("1", old), using("2", wrapped)).run(put(old, 1, nested(64))).prepared()
	started := tr.check("upgrade that nests a value of 64 levels", c.upgrade("2"))
	tr.check("read a converted value of 65 levels", started.after(time.Millisecond).run(lookUp(wrapped, 1)))
	tr.check("step stores a converted value of 65 levels", started.afterMs(10))
}

func movingMapCases(tr *transcript) {
	old, byOwner := chain.NewMap("old", newOwnerIndex()), newOwnerIndex()
	byText := chain.NewIndex("text", func(_ uint64, v item) string { return v.Text })
	moved := chain.MovedMap("moved", old, markMoved, nil, byOwner, byText)
	again := chain.MovedMap("again", moved, markMoved, nil)
	rekeyedByOwner := chain.NewIndex("owner", func(_ int64, v item) string { return v.Owner })
	rekeyed := chain.MovedMap("rekeyed", old,
		func(key uint64, v item) (int64, item) { return -int64(key), v },
		func(key int64) (uint64, bool) { return uint64(-key), key <= 0 }, rekeyedByOwner)
	reowned := chain.MovedMap("reowned", old,
		func(key uint64, _ item) (uint64, item) { return key, item{Owner: "other"} }, nil, newOwnerIndex())
	wrong := chain.MovedMap("wrong", old, markMoved, func(key uint64) (uint64, bool) { return key + 1, true })
	apps := []chain.App{
		using("1", old), using("2", moved), using("3", again), using("rekeyed", rekeyed), using("reowned", reowned),
		using("rollback", old), using("2b", moved), using("wrong", wrong),
	}
	three := all(put(old, 1, item{Owner: "b"}), put(old, 2, item{Owner: "a"}), put(old, 3, item{Owner: "a"}))
	c := newChain(tr.t, newSmallGenesis(), apps...).run(three).prepared()

	started := tr.check("upgrade starts a migration", c.upgrade("2"))
	tr.limit("first step, after %d ms", 9, started.afterMs)
	moving := started.after(time.Millisecond) // before the first step
	run := func(name string, steps ...handler) { tr.check("while moving: "+name, moving.run(all(steps...))) }
	run("get", observeEntry(moved, 1))
	run("set", put(moved, 1, item{Owner: "c"}))
	run("delete", drop(moved, 1))
	run("cancel the step", cancel(1))
	moveOne := put(moved, 2, item{Owner: "a", Text: "written"})
	run("range", moveOne, observeSpan(moved, chain.All()))
	run("reverse range", moveOne, observeSpan(moved, chain.All().Reverse()))
	run("range over moved entries", moveOne, observeSpan(moved, chain.All().Moved()))
	run("range over a kept index", moveOne, observeSpan(byOwner, chain.Prefix("a")))
	run("range over a new index", moveOne, observeSpan(byText, chain.All()))
	run("range that deletes a later entry", func(ctx *chain.Context) error {
		return byText.Range(ctx, chain.All(), func(key uint64, _ item) (bool, error) {
			return true, all(emit("visited"+strconv.FormatUint(key, 10), 50), drop(moved, 2))(ctx)
		})
	})
	m := meter{tr: tr, chain: moving, limit: smallLimit}
	m.charge("while moving: Get", 4, lookUp(moved, 1))
	m.charge("while moving: Set", 12, put(moved, 1, item{Owner: "c"}))
	m.charge("while moving: Range over 3 entries", 22, scan(moved, chain.All()))
	m.charge("while moving: Range over 3 entries of a new index", 20, scan(byText, chain.All()))

	done := started.build().prepared()
	m.chain = done
	m.charge("after moving: Get of a missing entry", 4, lookUp(moved, 4))
	m.charge("after moving: Set", 5, put(moved, 1, item{Owner: "b", Text: "moved"}))
	m.charge("after moving: Range over 3 entries", 7, scan(moved, chain.All()))
	tr.check("later version keeps a finished migration", done.upgrade("2b"))
	tr.check("later version keeps an unfinished migration", moving.upgrade("2b").prepared().build())
	rolledBack := tr.check("later version reuses the old map", done.upgrade("rollback"))
	tr.check("migration runs again after a rollback", rolledBack.run(three).prepared().upgrade("2b").prepared().build())

	queued := tr.check("upgrade starts two migrations", c.upgrade("3"))
	tr.check("get through two migrations", queued.after(time.Millisecond).run(observeEntry(again, 1)))
	tr.check("second of two migrations", tr.check("first of two migrations", queued.build()).build())

	rekeying := c.upgrade("rekeyed").prepared()
	tr.check("new keys: range", rekeying.after(time.Millisecond).run(observeSpan(rekeyed, chain.All())))
	tr.check("new keys: range over a kept index", rekeying.after(time.Millisecond).run(observeSpan(rekeyedByOwner, chain.All())))
	tr.check("new keys: second page of a kept index in reverse", rekeying.after(time.Millisecond).run(func(ctx *chain.Context) error {
		first, err1 := rekeyedByOwner.Page(ctx, chain.All().Reverse(), "", 2)
		second, err2 := rekeyedByOwner.Page(ctx, chain.All().Reverse(), first.Next, 2)
		return errors.Join(err1, err2, observe(ctx, first.Entries, second.Entries))
	}))
	tr.check("new keys: get a key without an old key", rekeying.after(time.Millisecond).run(observeEntry(rekeyed, 1)))
	tr.check("new keys: step", rekeying.build())

	tr.check("step finds that oldKey is wrong", c.upgrade("wrong").prepared().build().withoutHash())
	stalled := tr.check("step changes the key of a kept index", c.upgrade("reowned").prepared().build().withoutHash())
	tr.check("later version lacks an unfinished migration", stalled.upgrade("2"))

	g := newGenesis()
	g.ChainVersion = "2"
	tr.check("chain that starts with a MovedMap has no migration", newChain(tr.t, g, apps...).send(alice, noop))

	large := newChain(tr.t, newGenesis(), apps...)
	whileMoving := func(version string, fn handler) func(int) outcome {
		return func(n int) outcome {
			return large.run(fill(old, n)).prepared().upgrade(version).prepared().after(time.Millisecond).run(fn)
		}
	}
	tr.limit("range over a new index with %d unmoved entries", 2000, whileMoving("2", scan(byText, chain.All())))
	tr.limit("range over %d unmoved entries with one index key", 2000, whileMoving("rekeyed", scan(rekeyedByOwner, chain.All())))
}

func migrationStepCases(tr *transcript) {
	// The migration replaces each Text with as many letters as the Owner says, so a case can choose the cost of an entry.
	old := chain.NewMap[uint64, item]("old")
	resized := chain.MovedMap("new", old, func(key uint64, v item) (uint64, item) {
		n, _ := strconv.Atoi(v.Owner)
		return key, item{Text: text(n)}
	}, nil)
	firstStep := func(g *chain.Genesis, entries ...handler) outcome {
		c := newChain(tr.t, g, using("1", old), using("2", resized))
		return c.run(all(entries...)).prepared().upgrade("2").prepared().build()
	}
	growsTo := func(n int) handler { return put(old, 1, item{Owner: strconv.Itoa(n)}) }
	second := put(old, 2, item{})

	tr.limit("step with %d entries", 250, func(n int) outcome { return firstStep(newGenesis(), fill(old, n)) })
	tr.check("step with the 251st entry", firstStep(newGenesis(), fill(old, 251)).prepared().build())
	tr.limit("step with a second entry after reading %d bytes", 1_048_575, func(n int) outcome {
		return firstStep(newGenesis(), put(old, 1, item{Text: text(n - len(`{"owner":"","text":""}`))}), second)
	})
	// A step takes no further entry after 5,000 accesses, and fails 1,000 accesses (the chain's tx_accesses) later.
	tr.limit("step with a second entry after writing %d letters", 498_957, func(n int) outcome {
		return firstStep(newGenesis(), growsTo(n), second)
	})
	tr.limit("step that writes %d letters", 599_157, func(n int) outcome {
		return firstStep(newSmallGenesis(), growsTo(n)).withoutHash()
	})
}
