package statemachine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

func newContext() *chain.Context {
	return (&callContext{overlay: newOverlay(merkle.Empty(nil)), app: "app"}).public()
}

// nextBlock simulates the end of a block by committing the Context's pending changes to its base state.
func nextBlock(t *testing.T, ctx *chain.Context) {
	t.Helper()
	tree, _, err := callOf(ctx).overlay.commit()
	if err != nil {
		t.Fatal(err)
	}
	callOf(ctx).overlay = newOverlay(tree)
}

// anyMap returns a map as the executor sees it.
func anyMap(t *testing.T, m chain.Collection) appdef.AnyMap[chain.Reader, *chain.Context] {
	t.Helper()
	d, err := internals.Declarations(chain.App{Handlers: chain.Handlers{chain.Uses(m)}})
	must(t, err)
	return d.Maps[0]
}

// rawKey returns the raw key under which m stores the entry with the given key.
func rawKey(t *testing.T, m chain.Collection, key any) []byte {
	t.Helper()
	text, err := chain.FormatMapKey(key)
	must(t, err)
	info := anyMap(t, m).Describe()
	stored, err := info.Key.RawKey("diary", info.Name, string(text))
	must(t, err)
	return stored
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// item is the value type of the Maps in these tests.
type item struct {
	Group string
	Price uint64
}

type itemRank struct {
	Group string
	Price uint64 `order:"desc"`
}

// itemKey is the key type of the new Map. The old Map is keyed by Number alone.
type itemKey struct {
	Odd    bool
	Number int `order:"desc"`
}

func keyOfItem(n int) itemKey { return itemKey{n%2 != 0, n} }

// itemMaps contains an old Map and the MovedMap that replaces it, which has different key and value types and an index.
type itemMaps struct {
	old    *chain.Map[int, string]
	items  *chain.Map[itemKey, item]
	byRank *chain.Index[itemRank, itemKey, item]
}

func newItemMaps() itemMaps { return itemMapsWith("other") }

func itemOf(text string) item { return item{text[:1], uint64(len(text))} }

// itemMapsWith returns itemMaps in which the old Map's index is named oldIndex. If that name is "rank", the new Map
// keeps the index.
func itemMapsWith(oldIndex string) itemMaps {
	m := itemMaps{
		old: chain.NewMap("old", chain.NewIndex(oldIndex, func(_ int, text string) itemRank {
			return itemRank(itemOf(text))
		})),
		byRank: chain.NewIndex("rank", func(_ itemKey, v item) itemRank { return itemRank(v) }),
	}
	m.items = chain.MovedMap("items", m.old, func(n int, text string) (itemKey, item) {
		return keyOfItem(n), itemOf(text)
	},
		func(k itemKey) (int, bool) { return k.Number, true }, m.byRank)
	return m
}

// convertedItems returns a MovedMap that keeps its keys and its index, and its old Map.
func convertedItems() (itemMaps, *chain.Map[itemKey, string]) {
	old := chain.NewMap("old", chain.NewIndex("rank", func(_ itemKey, text string) itemRank {
		return itemRank(itemOf(text))
	}))
	m := itemMaps{byRank: chain.NewIndex("rank", func(_ itemKey, v item) itemRank { return itemRank(v) })}
	m.items = chain.MovedMap("converted", old, func(k itemKey, text string) (itemKey, item) { return k, itemOf(text) },
		nil, m.byRank)
	return m, old
}

// Get, Range and Page on a Map and on its index return the same results as a Go map. This holds even while some entries
// are still in the old Map, and while the Range callback modifies entries.
func TestMapAgainstNaiveMap(t *testing.T) {
	seeds := uint64(300)
	if testing.Short() {
		seeds = 24
	}
	for seed := range seeds {
		m, sameKeys := convertedItems()
		if seed%4 > 0 {
			m = itemMapsWith([]string{"rank", "other"}[seed%2])
		}
		rng, ctx, want := rand.New(rand.NewPCG(seed, 1)), newContext(), map[itemKey]item{}
		random := func() (itemKey, item) {
			return keyOfItem(rng.IntN(24) - 12), item{string(rune('a' + rng.IntN(2))), 1 + rng.Uint64N(4)}
		}
		for range seed % 3 * 10 {
			k, v := random()
			want[k] = v
			if text := strings.Repeat(v.Group, int(v.Price)); m.old != nil {
				must(t, m.old.Set(ctx, k.Number, text))
			} else {
				must(t, sameKeys.Set(ctx, k, text))
			}
		}
		change := func() {
			if k, v := random(); rng.IntN(3) == 0 {
				delete(want, k)
				must(t, m.items.Delete(ctx, k))
			} else {
				want[k] = v
				must(t, m.items.Set(ctx, k, v))
			}
		}
		for range 12 {
			change()
			if rng.IntN(3) == 0 {
				nextBlock(t, ctx)
			}
			k, _ := random()
			k.Odd = rng.IntN(2) == 0 // may be a key that the conversion never produces
			if v, found, err := m.items.Get(ctx, k); err != nil || v != want[k] || found != (v != item{}) {
				t.Fatalf("seed %d: Get(%v) = %v %t %v, want %v", seed, k, v, found, err, want[k])
			}
			q := newItemQuery(rng, m)
			q.checkPages(t, ctx, want, 1+rng.IntN(4))
			q.checkRange(t, ctx, want, func() {
				if rng.IntN(4) == 0 {
					change()
				}
			})
		}
	}
}

type itemEntry = chain.Entry[itemKey, item]

// itemQuery is a Span together with a naive model of the entries that it selects, and of their order.
type itemQuery struct {
	span chain.Span
	list interface {
		Range(r chain.Reader, s chain.Span, fn func(itemKey, item) (bool, error)) error
		Page(r chain.Reader, s chain.Span, cursor string, limit int) (chain.Page[itemKey, item], error)
	}
	selects func(e itemEntry) bool
	compare func(a, b itemEntry) int
}

func newItemQuery(rng *rand.Rand, m itemMaps) itemQuery {
	byKey := func(a, b itemEntry) int {
		return cmp.Or(cmp.Compare(a.Key.Number&1, b.Key.Number&1), cmp.Compare(b.Key.Number, a.Key.Number))
	}
	byRank := func(a, b itemEntry) int {
		return cmp.Or(cmp.Compare(a.Value.Group, b.Value.Group), cmp.Compare(b.Value.Price, a.Value.Price), byKey(a, b))
	}
	all, n := func(itemEntry) bool { return true }, rng.IntN(5)
	q := []itemQuery{
		{chain.All(), m.items, all, byKey},
		{chain.All(), m.byRank, all, byRank},
		{chain.Prefix(true).To(n), m.items, func(e itemEntry) bool { return e.Key.Odd && e.Key.Number >= n }, byKey},
		{chain.Prefix("a").From(n).To(2), m.byRank, func(e itemEntry) bool {
			return e.Value.Group == "a" && e.Value.Price <= uint64(n) && e.Value.Price >= 2
		}, byRank},
		{chain.All().From(itemRank{"a", 2}), m.byRank, func(e itemEntry) bool {
			return e.Value.Group > "a" || e.Value.Price <= 2
		}, byRank},
	}[rng.IntN(5)]
	if forward := q.compare; rng.IntN(2) == 0 {
		q.span = q.span.Reverse()
		q.compare = func(a, b itemEntry) int { return forward(b, a) }
	}
	return q
}

// after returns the selected entries that follow last, or all of them if last is nil.
func (q itemQuery) after(last *itemEntry, all map[itemKey]item) (list []itemEntry) {
	for k, v := range all {
		if e := (itemEntry{Key: k, Value: v}); q.selects(e) && (last == nil || q.compare(*last, e) < 0) {
			list = append(list, e)
		}
	}
	slices.SortFunc(list, q.compare)
	return list
}

func (q itemQuery) checkPages(t *testing.T, r chain.Reader, all map[itemKey]item, limit int) {
	t.Helper()
	var got []itemEntry
	for cursor := ""; ; {
		p, err := q.list.Page(r, q.span, cursor, limit)
		if err != nil || len(p.Entries) > limit || p.Next != "" && len(p.Entries) < limit ||
			cursor != "" && len(p.Entries) == 0 {
			t.Fatalf("%+v: page %+v, %v", q.span, p, err)
		}
		got = append(got, p.Entries...)
		if cursor = p.Next; cursor == "" {
			break
		}
	}
	if want := q.after(nil, all); !slices.Equal(got, want) {
		t.Fatalf("%+v: pages %v, want %v", q.span, got, want)
	}
}

func (q itemQuery) checkRange(t *testing.T, r chain.Reader, all map[itemKey]item, change func()) {
	t.Helper()
	var last *itemEntry
	must(t, q.list.Range(r, q.span, func(k itemKey, v item) (bool, error) {
		if want := q.after(last, all); len(want) == 0 || want[0] != (itemEntry{Key: k, Value: v}) {
			return false, fmt.Errorf("%+v: %v %v after %v, want %v", q.span, k, v, last, want)
		}
		last = &itemEntry{Key: k, Value: v}
		change()
		return true, nil
	}))
	if left := q.after(last, all); len(left) > 0 {
		t.Fatalf("%+v: Range ends before %v", q.span, left)
	}
}

// If the old and the new Map share an ordering, a query in that order needs no sorting. It therefore works no matter
// how many entries have yet to be moved.
func TestKeptOrdersAreKnownAtAnySize(t *testing.T) {
	moved, ctx := itemMapsWith("rank"), newContext()
	converted, old := convertedItems()
	second := newContext()
	for n := range 3 * appdef.MaxUnmoved {
		must(t, moved.old.Set(ctx, n, strings.Repeat("a", 1+n/10)))
		must(t, old.Set(second, keyOfItem(n), "a"))
	}
	for name, c := range map[string]struct {
		query itemQuery
		ctx   *chain.Context
		want  error
	}{
		"a kept index":        {itemQuery{list: moved.byRank}, ctx, nil},
		"new keys":            {itemQuery{list: moved.items}, ctx, chain.ErrMoving},
		"kept keys":           {itemQuery{list: converted.items}, second, nil},
		"kept keys and index": {itemQuery{list: converted.byRank}, second, nil},
	} {
		before := callOf(c.ctx).overlay.accesses
		p, err := c.query.list.Page(c.ctx, chain.All(), "", 20)
		if accesses := callOf(c.ctx).overlay.accesses - before; !errors.Is(err, c.want) ||
			err == nil && (len(p.Entries) != 20 || accesses > 300) {
			t.Errorf("%s: %d entries with %d accesses, %v", name, len(p.Entries), accesses, err)
		}
	}
}

// A Map never silently alters a value. Set fails if it cannot store the value exactly, and Get fails if it cannot
// return exactly what was stored.
func TestValuesKeepTheirMeaning(t *testing.T) {
	type user struct{ Name, Note string }
	ctx, users := newContext(), chain.NewMap[uint8, user]("users")
	if err := users.Set(ctx, 1, user{Name: "Müller"[:2]}); err == nil ||
		!strings.Contains(err.Error(), "not valid UTF-8") {
		t.Errorf("a cut string: %v", err)
	}
	must(t, chain.NewMap[uint8, json.RawMessage]("raw").Set(ctx, 1, json.RawMessage(`"\ufffd"`)))
	deep := map[string][]*user{"a": {nil, {Note: "\xff"}}}
	if err := chain.NewValue[map[string][]*user]("deep").Set(ctx, deep); err == nil {
		t.Error("a string deep inside is changed")
	}
	ann := user{"ann", "\ufffd and \\ufffd"}
	must(t, users.Set(ctx, 1, ann))
	if got, _, err := chain.NewMap[uint8, struct{ Name, Note, Added string }]("users").Get(ctx,
		1); got.Note != ann.Note {
		t.Errorf("with a new field: %+v, %v", got, err)
	}
	_, found, err := chain.NewMap[uint8, struct{ Name, Remark string }]("users").Get(ctx, 1)
	if found || !errors.Is(err, chain.ErrMapChanged) || !strings.Contains(err.Error(), `"Note"`) {
		t.Errorf("with a renamed field: %v, %v", found, err)
	}
}

func TestMapErrors(t *testing.T) {
	m, ctx := newItemMaps(), newContext()
	must(t, m.items.Set(ctx, itemKey{}, item{"a", 1}))
	if err := m.items.Set(ctx, itemKey{}, item{Group: strings.Repeat("x", 500)}); !errors.Is(err, chain.ErrEntrySize) {
		t.Errorf("a long key of an index: %v", err)
	}
	if p, err := m.byRank.Page(ctx, chain.Prefix("a"), "", 0); err != nil || len(p.Entries) != 1 {
		t.Errorf("after the error: %v, %v", p, err)
	}
	for _, s := range []chain.Span{
		chain.Prefix(1), chain.Prefix("a", -1), chain.Prefix("a", 1, 1), chain.All().To(nil), chain.All().From(1.5),
	} {
		if _, err := m.byRank.Page(ctx, s, "", 0); !errors.Is(err, chain.ErrBadSpan) {
			t.Errorf("%+v: %v", s, err)
		}
	}
	if _, err := m.items.Page(ctx, chain.All(), "?", 0); !errors.Is(err, chain.ErrBadSpan) {
		t.Errorf("a wrong cursor: %v", err)
	}
	for _, s := range []chain.Span{chain.Prefix("b"), chain.Prefix("b").Reverse()} {
		for _, cursor := range []string{"AA", "_w"} {
			if p, err := m.byRank.Page(ctx, s, cursor, 0); err != nil || len(p.Entries) > 0 {
				t.Errorf("a cursor leads out of the span: %v, %v", p, err)
			}
		}
	}
	if err := chain.NewMap[itemKey, item]("items").Delete(ctx, itemKey{}); !errors.Is(err, chain.ErrMapChanged) {
		t.Errorf("without the index: %v", err)
	}
	if _, _, err := chain.NewMap[string, item]("items").Get(ctx, ""); !errors.Is(err, chain.ErrMapChanged) {
		t.Errorf("with another key: %v", err)
	}
}
