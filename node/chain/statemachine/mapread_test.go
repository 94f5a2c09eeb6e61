package statemachine

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// movingItems returns a chain that has just switched from the map "old" to "items", which has different keys. Version
// "c" reuses the name "old".
func movingItems(t *testing.T, entries uint64) (*timedChain, itemMaps) {
	t.Helper()
	m := newItemMaps()
	l := newTimedChain(t, newSchedulerApp("a", m.fills(), chain.Uses(m.old)), newSchedulerApp("b", chain.Uses(m.items)),
		newSchedulerApp("c", chain.Uses(m.old)))
	l.send(fill{0, entries})
	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	return l, m
}

func TestDecodeEntry(t *testing.T) {
	l, m := movingItems(t, 1)
	old, moved := rawKey(t, m.old, -7), rawKey(t, m.items, keyOfItem(7))
	for _, c := range []struct {
		version string
		key     []byte
		want    string
	}{
		{"a", old, "{old -7 1}"},
		{"b", old, "{old -7 1}"},
		{"b", moved, "{items [true,7] 1}"},
		{"a", moved, ""},
		{"missing", old, ""},
		{"b", moved[:len(moved)-1], ""},
		{"b", []byte(appdef.SchemaPrefix + "items"), ""},
		{"b", bytes.Replace(moved, []byte("\x00v"), []byte("\x00i"), 1), ""},
	} {
		e, ok := l.leader.decodeEntry(c.version, appdef.AppKey("diary", c.key), []byte("1"))
		if ok != (c.want != "") || ok && fmt.Sprintf("%s", e) != c.want {
			t.Errorf("%q in version %s: got %s, %t, want %q", c.key, c.version, e, ok, c.want)
		}
	}
}

// A migration step runs after each page.
func TestReadMapDuringMigration(t *testing.T) {
	const entries = 2*stepEntries + 1
	l, _ := movingItems(t, entries)
	seen := map[string]bool{}
	for cursor, more := "", true; more; more = cursor != "" {
		page, next, err := l.leader.ReadMapPage(t.Context(), l.state, "items",
			appdef.PageRequest{Cursor: cursor, Limit: 150})
		must(t, err)
		for _, e := range page {
			got, err := l.leader.ReadMapEntry(t.Context(), l.state, "items", string(e.Key))
			if err != nil || seen[string(e.Key)] || string(got.Value) != `{"Group":"a","Price":1}` {
				t.Fatalf("%s: got %s, %v, seen before: %t", e, got, err, seen[string(e.Key)])
			}
			seen[string(e.Key)] = true
		}
		if cursor = next; l.state.Migration() != nil {
			l.after(chain.StepPause)
		}
	}
	if len(seen) != entries {
		t.Errorf("listed %d of %d entries", len(seen), entries)
	}
	_, _, err := l.leader.ReadMapPage(t.Context(), l.state, "old", appdef.PageRequest{})
	if !errors.Is(err, chain.ErrNoMap) || !strings.Contains(err.Error(), `replaced by "items"`) {
		t.Errorf("the old map: %v", err)
	}
	const want = "[{items [{Odd bool false} {Number int true}] [{rank [{Group string false} {Price uint true}]}]}]"
	if maps, err := l.leader.Maps(l.state); err != nil || fmt.Sprint(maps) != want {
		t.Errorf("got %v, %v", maps, err)
	}
}

// A PageRequest selects the same entries as the equivalent Span, before, during and after a migration.
func TestPageRequestMatchesSpan(t *testing.T) {
	l, m := movingItems(t, stepEntries+20)
	for step := range 3 {
		for q, span := range map[appdef.PageRequest]chain.Span{
			{Prefix: "true"}:                                  chain.Prefix(true),
			{Prefix: "[false,4]"}:                             chain.Prefix(false, 4),
			{Prefix: "true", From: "261", To: "3"}:            chain.Prefix(true).From(261).To(3),
			{From: "[false,8]", To: "true", Reverse: true}:    chain.All().From(false, 8).To(true).Reverse(),
			{Index: "rank", Prefix: "a", From: "2", To: "1"}:  chain.Prefix("a").From(2).To(1),
			{Index: "rank", Prefix: `["a",1]`, Reverse: true}: chain.Prefix("a", 1).Reverse(),
		} {
			each := m.items.Range
			if q.Index != "" {
				each = m.byRank.Range
			}
			var got, want string
			must(t, l.state.Read(t.Context(), "diary", func(r chain.Reader) error {
				return each(r, span, func(k itemKey, _ item) (bool, error) {
					want += fmt.Sprintf("[%t,%d]", k.Odd, k.Number)
					return true, nil
				})
			}))
			q.Limit = 100
			for more := true; more; more = q.Cursor != "" {
				page, next, err := l.leader.ReadMapPage(t.Context(), l.state, "items", q)
				must(t, err)
				for _, e := range page {
					got += string(e.Key)
				}
				q.Cursor = next
			}
			if got != want || want == "" {
				t.Errorf("%+v after %d steps: got %s, want %s", q, step, got, want)
			}
		}
		if l.state.Migration() != nil {
			l.after(chain.StepPause)
		}
	}
}

func TestInvalidPageRequests(t *testing.T) {
	l, _ := movingItems(t, 4)
	_, cursor, err := l.leader.ReadMapPage(t.Context(), l.state, "items", appdef.PageRequest{Limit: 1})
	must(t, err)
	for q, want := range map[appdef.PageRequest]string{
		{Index: "other"}:                   `no index "other" (available: rank)`,
		{Prefix: "7"}:                      "prefix 7 does not match the key type (bool, int desc)",
		{Prefix: "true", From: "[true,1]"}: "too many fields",
		{To: "[true"}:                      "not valid JSON",
		{Cursor: cursor, Index: "rank"}:    "not a valid cursor",
		{Cursor: cursor, From: "true"}:     "not a valid cursor",
		{Cursor: cursor, To: "false"}:      "not a valid cursor",
		{Cursor: cursor, Reverse: true}:    "not a valid cursor",
	} {
		_, _, err := l.leader.ReadMapPage(t.Context(), l.state, "items", q)
		if !errors.Is(err, chain.ErrBadSpan) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %s", q, err, want)
		}
	}
}

func TestNewIndexWaitsForMigration(t *testing.T) {
	l, _ := movingItems(t, appdef.MaxUnmoved+1)
	_, _, err := l.leader.ReadMapPage(t.Context(), l.state, "items", appdef.PageRequest{Index: "rank", Prefix: "a"})
	if _, retryable := RejectionOf(err); !retryable {
		t.Errorf("got %v, want a retryable rejection", err)
	}
}

func TestMapPageIsLimitedInBytes(t *testing.T) {
	ctx, m := newContext(), chain.NewMap[int, string]("large")
	for n := range 3 {
		must(t, m.Set(ctx, n, strings.Repeat("x", appdef.MapPageBytes/2)))
	}
	first, cursor, err := anyMap(t, m).JSONPage(ctx, appdef.PageRequest{})
	must(t, err)
	rest, cursor, err := anyMap(t, m).JSONPage(ctx, appdef.PageRequest{Cursor: cursor})
	if len(first) != 2 || len(rest) != 1 || cursor != "" || err != nil {
		t.Errorf("pages of %d and %d entries, cursor %q, %v", len(first), len(rest), cursor, err)
	}
}

func TestMapProofsThroughMigration(t *testing.T) {
	l, m := movingItems(t, stepEntries+1)
	expect := func(want string) {
		t.Helper()
		var got []string
		for _, key := range []string{"[false,0]", fmt.Sprintf("[false,%d]", stepEntries), "[true,0]"} {
			e, _, err := l.leader.ProveMapEntry(t.Context(), l.state, "items", key)
			if _, retryable := RejectionOf(err); retryable {
				got = append(got, "retry")
				continue
			}
			must(t, err)
			got = append(got, fmt.Sprint(e.Value != nil))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("the first, the last and a missing entry: got %v, want %s", got, want)
		}
		p, err := l.state.proveMapKey("diary", "old", rawKey(t, m.old, 0))
		must(t, err)
		if e, err := p.Verify(l.state.Root(), "old", "0"); err == nil {
			t.Errorf("proved %s in the replaced map", e)
		}
	}
	expect("retry retry retry")
	l.after(chain.StepPause)
	expect("true retry retry")
	l.after(chain.StepPause)
	expect("true true false")

	if fault := l.upgrade("c"); fault != nil {
		t.Fatal(fault)
	}
	if e, _, err := l.leader.ProveMapEntry(t.Context(), l.state, "old", "0"); err != nil || e.Value != nil {
		t.Errorf("a reused name: got %s, %v", e, err)
	}
}

// After a rollback, the second attempt at an upgrade must move the entries again. A node could otherwise prove that
// they are absent.
func TestMigrationRunsAgainAfterRollback(t *testing.T) {
	moved := func(to string, from *chain.Map[int, string]) *chain.Map[int, string] {
		return chain.MovedMap(to, from, func(k int, v string) (int, string) { return k, v }, nil)
	}
	first := chain.NewMap[int, string]("first")
	second, back := moved("second", first), moved("first", chain.NewMap[int, string]("second"))
	l := newTimedChain(t, newSchedulerApp("a", itemMaps{old: first}.fills(), chain.Uses(first)),
		newSchedulerApp("b", chain.Uses(second)), newSchedulerApp("c", chain.Uses(back)),
		newSchedulerApp("d", chain.Uses(second)))
	l.send(fill{0, 1})
	for i, m := range []*chain.Map[int, string]{second, back, second} {
		version := "bcd"[i : i+1]
		_, err := l.leader.TryMigrate(t.Context(), l.state, version)
		must(t, err)
		if fault := l.upgrade(version); fault != nil {
			t.Fatal(fault)
		}
		if l.state.Migration() != nil {
			l.after(chain.StepPause)
		}
		name := anyMap(t, m).Describe().Name
		p, err := l.state.proveMapKey("diary", name, rawKey(t, m, 0))
		must(t, err)
		if e, err := p.Verify(l.state.Root(), name, "0"); err != nil || e.Value == nil {
			t.Errorf("version %s: proved %s, %v, want the stored entry", version, e, err)
		}
	}
}

func TestSwappedBoundsAreRefused(t *testing.T) {
	l, _ := movingItems(t, 4)
	for q, want := range map[appdef.PageRequest]error{
		{From: "true", To: "false", Reverse: true}: chain.ErrBadSpan,
		{Prefix: "true", From: "1", To: "3"}:       chain.ErrBadSpan, // a descending field
		{From: "[true,3]", To: "true"}:             nil,
		{From: "true", To: "true"}:                 nil,
		{From: "true"}:                             nil,
	} {
		q.Limit = 1
		if _, _, err := l.leader.ReadMapPage(t.Context(), l.state, "items", q); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", q, err, want)
		}
	}
}
