package execution

import (
	"encoding/json"
	"errors"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

type item struct {
	Owner string `json:"owner"`
	Text  string `json:"text,omitempty"`
}

func newOwnerIndex() *chain.Index[string, uint64, item] {
	return chain.NewIndex("owner", func(_ uint64, v item) string { return v.Owner })
}

// richKey has a field of each kind that a key can contain.
type richKey struct {
	String string
	Bool   bool
	Int    int16
	Uint   uint32 `order:"desc"`
	Key    chain.PublicKey
	Amount chain.Amount
	Nested struct {
		Time time.Time
		Name string
	} `order:"desc"`
}

// rich covers the JSON encoding, which comes from the standard library and could change with the version of Go.
type rich struct {
	item
	Untagged string
	Skipped  string `json:"-"`
	Omitted  int    `json:"omitted,omitzero"`
	Quoted   int64  `json:"quoted,string"`
	Largest  uint64
	Bytes    []byte
	Array    [2]byte
	Nil      []int
	Empty    []int
	Pointer  *bool
	Map      map[string]int
	IntMap   map[int]bool
	Key      chain.PublicKey
	Amount   chain.Amount
	Time     time.Time
	Duration time.Duration
}

func richValue() rich {
	return rich{
		item: item{Owner: "embedded"}, Untagged: "<é&\u2028\ufffd😀\"\\/\b\f\n\r\t\x00\x7f>", Skipped: "skipped",
		Quoted: -1, Largest: 1<<64 - 1, Bytes: []byte{0xfb, 0xff}, Array: [2]byte{1, 2}, Empty: []int{},
		Map: map[string]int{"b": 1, "a": 2, "B": 3}, IntMap: map[int]bool{10: true, 9: false, -1: true},
		Key: bob.id, Amount: amount(maxAmount), Duration: time.Second,
		Time: time.Date(2026, 1, 2, 3, 4, 5, 600, time.FixedZone("", 2*60*60)),
	}
}

func put[K, V any](m *chain.Map[K, V], key K, value V) handler {
	return func(ctx *chain.Context) error { return m.Set(ctx, key, value) }
}

func drop[K, V any](m *chain.Map[K, V], key K) handler {
	return func(ctx *chain.Context) error { return m.Delete(ctx, key) }
}

func lookUp[K, V any](m *chain.Map[K, V], key K) handler {
	return func(ctx *chain.Context) error {
		_, _, err := m.Get(ctx, key)
		return err
	}
}

func observeEntry[K, V any](m *chain.Map[K, V], key K) handler {
	return func(ctx *chain.Context) error {
		value, found, err := m.Get(ctx, key)
		return errors.Join(err, observe(ctx, value, found))
	}
}

// ordered is a Map or an Index.
type ordered[K, V any] interface {
	Range(r chain.Reader, s chain.Span, fn func(K, V) (bool, error)) error
}

func scan[K, V any](o ordered[K, V], s chain.Span) handler {
	return func(ctx *chain.Context) error {
		return o.Range(ctx, s, func(K, V) (bool, error) { return true, nil })
	}
}

func observeSpan[K, V any](o ordered[K, V], s chain.Span) handler {
	return func(ctx *chain.Context) error {
		var seen []any
		err := o.Range(ctx, s, func(key K, value V) (bool, error) {
			seen = append(seen, key, value)
			return true, nil
		})
		return errors.Join(err, observe(ctx, seen...))
	}
}

// fill returns a handler that stores n entries with the same owner.
func fill(m *chain.Map[uint64, item], n int) handler {
	var steps []handler
	for i := range uint64(n) {
		steps = append(steps, put(m, i, item{Owner: "a"}))
	}
	return all(steps...)
}

func mapCases(tr *transcript) {
	byOwner := newOwnerIndex()
	items := chain.NewMap("items", byOwner)
	names := chain.NewMap[string, string]("names")
	riches := chain.NewMap[richKey, rich]("riches")
	setting, counter := chain.NewValue[item]("setting"), chain.NewCounter("counter")
	app := chain.App{Version: "1", Handlers: chain.Handlers{chain.Uses(items, names, riches, setting, counter)}}
	c := newChain(tr.t, newGenesis(), app)
	run := func(name string, steps ...handler) { tr.check(name, c.run(all(steps...))) }
	next := func(ctx *chain.Context) error {
		_, err := counter.Next(ctx)
		return err
	}

	key := richKey{String: "a\x00\xff", Bool: true, Int: -2, Uint: 3, Key: alice.id, Amount: amount("256")}
	key.Nested.Time, key.Nested.Name = time.Unix(-1, 5), "b"
	stored := tr.check("every kind of key and value", c.run(put(riches, key, richValue())))
	tr.check("read every kind of key and value", stored.run(func(ctx *chain.Context) error {
		page, err := riches.Page(ctx, chain.All(), "", 1)
		if err != nil {
			return err
		}
		// An event cannot contain the invalid UTF-8 of this key, so observe that field separately.
		binary := page.Entries[0].Key.String
		page.Entries[0].Key.String = ""
		return errors.Join(observe(ctx, binary), ctx.Emit("page", page))
	}))
	run("value with invalid UTF-8", put(names, "a", "\xff"))
	run("value with invalid UTF-8 in a nested key", put(riches, key, rich{Map: map[string]int{"\xff": 1}}))
	documents := chain.NewMap[string, json.RawMessage]("documents")
	run("value with invalid UTF-8 in raw JSON", put(documents, "a", json.RawMessage("\"\xff\"")))
	tr.limit("value with %d levels", 64, func(n int) outcome { return c.run(put(documents, "a", nested(n))) })
	run("Value", func(ctx *chain.Context) error { return setting.Set(ctx, item{Owner: "a"}) })
	run("Counter", next, next)
	run("delete from an empty map", drop(items, 1))
	run("schema outlives the last entry", put(items, 1, item{}), drop(items, 1))

	// A string in a key takes two more bytes, and a zero byte counts twice.
	tr.limit("map key of %d bytes", 150, func(n int) outcome { return c.run(put(names, text(n-2), "")) })
	tr.limit("map key of %d bytes with a zero", 150, func(n int) outcome { return c.run(put(names, "\x00"+text(n-4), "")) })
	tr.limit("index key of %d bytes", 164, func(n int) outcome { return c.run(put(items, 1, item{Owner: text(n - 2)})) })
	tr.limit("map value of %d bytes", 1_048_576, func(n int) outcome { return c.run(put(names, "a", text(n-len(`""`)))) })
	run("read and delete an oversized key", lookUp(names, text(600)), drop(names, text(600)))
	run("oversized index key leaves nothing", ignoring(put(items, 1, item{Owner: text(163)})))
	many := c.run(fill(items, 1001)).prepared()
	pageOf := func(limit int) handler {
		return func(ctx *chain.Context) error {
			page, err := items.Page(ctx, chain.All(), "", limit)
			return errors.Join(err, observe(ctx, len(page.Entries), page.Next))
		}
	}
	tr.check("page with a limit of 0", many.run(pageOf(0)))
	tr.check("page with a limit of 999", many.run(pageOf(999)))
	tr.check("page with a limit of 1000", many.run(pageOf(1000)))
	tr.check("page with a limit of 1001", many.run(pageOf(1001)))

	three := all(put(items, 1, item{Owner: "b"}), put(items, 2, item{Owner: "ab"}), put(items, 3, item{Owner: "a"}))
	c = tr.check("three indexed entries", c.run(three))
	run("get an entry", observeEntry(items, 2))
	run("get a missing entry", observeEntry(items, 4))
	run("change an index key", put(items, 1, item{Owner: "a"}))
	run("delete an indexed entry", drop(items, 1))
	run("range over a map", observeSpan(items, chain.All()))
	run("range with From and To", observeSpan(items, chain.All().From(2).To(3).Reverse()))
	run("range over an index", observeSpan(byOwner, chain.All()))
	run("range with a Prefix", observeSpan(byOwner, chain.Prefix("a")))
	run("range with a bound of another type", observeSpan(items, chain.Prefix("a")))
	run("range with too many fields", observeSpan(items, chain.Prefix(1, 1)))
	run("second page", func(ctx *chain.Context) error {
		first, err1 := byOwner.Page(ctx, chain.All(), "", 2)
		second, err2 := byOwner.Page(ctx, chain.All(), first.Next, 2)
		return errors.Join(err1, err2, observe(ctx, first.Entries, first.Next, second.Entries, second.Next))
	})
	run("invalid cursor", func(ctx *chain.Context) error {
		_, err := items.Page(ctx, chain.All(), "!", 1)
		return err
	})
	run("changed schema is ignored", ignoring(lookUp(chain.NewMap[uint64, item]("items"), 1)))
	run("changed schema is ignored in Try", ignoring(try(lookUp(chain.NewMap[uint64, item]("items"), 1))))
	readStored := func(name, value string) {
		run("stored value "+name, func(ctx *chain.Context) error {
			return ctx.Set([]byte("items\x00v\x00\x00\x00\x00\x00\x00\x00\x01"), []byte(value))
		}, observeEntry(items, 1))
	}
	readStored("lacks a field", `{}`)
	readStored("has an unknown field", `{"owner":"b","removed":1}`)
	readStored("has a field of another type", `{"owner":1}`)
	readStored("has a field name in another case", `{"Owner":"b"}`)

	m := meter{tr: tr, chain: newChain(tr.t, newSmallGenesis(), app), limit: smallLimit}
	m.charge("first Set in a map", 3, put(names, "a", ""))
	m.charge("first Set in an indexed map", 5, put(items, 1, item{}))
	m.chain = m.chain.run(all(three, put(names, "a", ""), next)).prepared()
	m.charge("Get", 2, lookUp(items, 1))
	m.charge("Get twice", 4, lookUp(items, 1), lookUp(items, 1))
	m.charge("Set", 2, put(names, "a", "b"))
	m.charge("Delete", 2, drop(names, "a"))
	m.charge("Set with the same index key", 3, put(items, 1, item{Owner: "b"}))
	m.charge("Set with another index key", 5, put(items, 1, item{Owner: "c"}))
	m.charge("Delete with an index", 4, drop(items, 1))
	m.charge("Range over 3 entries", 5, scan(items, chain.All()))
	m.charge("Range over 3 entries of an index", 8, scan(byOwner, chain.All()))
	m.charge("Counter.Next", 4, next)
}
