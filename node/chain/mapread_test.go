package chain

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// movingItems returns a chain that has just switched from the map "old" to "items", which has different keys. Version
// "c" reuses the name "old".
func movingItems(t *testing.T, entries uint64) (*timedChain, itemMaps) {
	t.Helper()
	m := newItemMaps()
	l := newTimedChain(t, newSchedulerApp("a", m.fills(), Uses(m.old)), newSchedulerApp("b", Uses(m.items)),
		newSchedulerApp("c", Uses(m.old)))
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
		{"b", []byte(schemaPrefix + "items"), ""},
		{"b", bytes.Replace(moved, []byte("\x00v"), []byte("\x00i"), 1), ""},
	} {
		e, ok := l.leader.decodeEntry(c.version, appKey("diary", c.key), []byte("1"))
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
		page, next, err := l.leader.ReadMapPage(t.Context(), l.state, "items", PageRequest{Cursor: cursor, Limit: 150})
		must(t, err)
		for _, e := range page {
			got, err := l.leader.ReadMapEntry(t.Context(), l.state, "items", string(e.Key))
			if err != nil || seen[string(e.Key)] || string(got.Value) != `{"Group":"a","Price":1}` {
				t.Fatalf("%s: got %s, %v, seen before: %t", e, got, err, seen[string(e.Key)])
			}
			seen[string(e.Key)] = true
		}
		if cursor = next; l.state.Migration() != nil {
			l.after(StepPause)
		}
	}
	if len(seen) != entries {
		t.Errorf("listed %d of %d entries", len(seen), entries)
	}
	_, _, err := l.leader.ReadMapPage(t.Context(), l.state, "old", PageRequest{})
	if !errors.Is(err, ErrNoMap) || !strings.Contains(err.Error(), `replaced by "items"`) {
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
		for q, span := range map[PageRequest]Span{
			{Prefix: "true"}:                                  Prefix(true),
			{Prefix: "[false,4]"}:                             Prefix(false, 4),
			{Prefix: "true", From: "261", To: "3"}:            Prefix(true).From(261).To(3),
			{From: "[false,8]", To: "true", Reverse: true}:    All().From(false, 8).To(true).Reverse(),
			{Index: "rank", Prefix: "a", From: "2", To: "1"}:  Prefix("a").From(2).To(1),
			{Index: "rank", Prefix: `["a",1]`, Reverse: true}: Prefix("a", 1).Reverse(),
		} {
			each := m.items.Range
			if q.Index != "" {
				each = m.byRank.Range
			}
			var got, want string
			must(t, l.state.Read(t.Context(), "diary", func(r Reader) error {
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
			l.after(StepPause)
		}
	}
}

func TestInvalidPageRequests(t *testing.T) {
	l, _ := movingItems(t, 4)
	_, cursor, err := l.leader.ReadMapPage(t.Context(), l.state, "items", PageRequest{Limit: 1})
	must(t, err)
	for q, want := range map[PageRequest]string{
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
		if !errors.Is(err, ErrBadSpan) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %s", q, err, want)
		}
	}
}

func TestNewIndexWaitsForMigration(t *testing.T) {
	l, _ := movingItems(t, maxUnmoved+1)
	_, _, err := l.leader.ReadMapPage(t.Context(), l.state, "items", PageRequest{Index: "rank", Prefix: "a"})
	if _, retryable := RejectionOf(err); !retryable {
		t.Errorf("got %v, want a retryable rejection", err)
	}
}

func TestMapPageIsLimitedInBytes(t *testing.T) {
	ctx, m := newContext(), NewMap[int, string]("large")
	for n := range 3 {
		must(t, m.Set(ctx, n, strings.Repeat("x", mapPageBytes/2)))
	}
	first, cursor, err := anyMap(t, m).JSONPage(ctx, PageRequest{})
	must(t, err)
	rest, cursor, err := anyMap(t, m).JSONPage(ctx, PageRequest{Cursor: cursor})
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
	l.after(StepPause)
	expect("true retry retry")
	l.after(StepPause)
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
	moved := func(to string, from *Map[int, string]) *Map[int, string] {
		return MovedMap(to, from, func(k int, v string) (int, string) { return k, v }, nil)
	}
	first := NewMap[int, string]("first")
	second, back := moved("second", first), moved("first", NewMap[int, string]("second"))
	l := newTimedChain(t, newSchedulerApp("a", itemMaps{old: first}.fills(), Uses(first)),
		newSchedulerApp("b", Uses(second)), newSchedulerApp("c", Uses(back)), newSchedulerApp("d", Uses(second)))
	l.send(fill{0, 1})
	for i, m := range []*Map[int, string]{second, back, second} {
		version := "bcd"[i : i+1]
		_, err := l.leader.TryMigrate(t.Context(), l.state, version)
		must(t, err)
		if fault := l.upgrade(version); fault != nil {
			t.Fatal(fault)
		}
		if l.state.Migration() != nil {
			l.after(StepPause)
		}
		name := anyMap(t, m).Describe().name
		p, err := l.state.proveMapKey("diary", name, rawKey(t, m, 0))
		must(t, err)
		if e, err := p.Verify(l.state.Root(), name, "0"); err != nil || e.Value == nil {
			t.Errorf("version %s: proved %s, %v, want the stored entry", version, e, err)
		}
	}
}

// Any key that can be parsed has a JSON form that identifies the same entry.
func FuzzMapKey(f *testing.F) {
	f.Add("key (string desc, int, bytes2)", `[{"hex":"ff00"},-1,"0aff"]`)
	f.Add("key (amount, bool, uint), index a (int)", `["1",true,2]`)
	f.Add("key (string)", "A1")
	f.Add("key (string, string)", `[ "a,\"]" , "\\", [1,{"b":2,"c":3}] ] `)
	f.Add("key ()", "[]")
	f.Fuzz(func(t *testing.T, schema, key string) {
		var want []json.RawMessage
		if strings.HasPrefix(key, "[") && json.Unmarshal([]byte(key), &want) == nil {
			if got := splitArray([]byte(key)); fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
				t.Errorf("%s is split into %q, want %q", key, got, want)
			}
		}
		l, ok := keyLayoutOfSchema(schema)
		data, err := l.parse(nil, key)
		if !ok || err != nil || strings.Contains(schema, "time") { // a time zone can move a year out of range
			return
		}
		if again, err := l.parse(nil, string(l.ToJSON(data))); err != nil || string(again) != string(data) {
			t.Errorf("%x is formatted as %s and parsed as %x, %v", data, l.ToJSON(data), again, err)
		}
	})
}

// One key that cannot be parsed would stop every typed iteration over its map.
func TestTimeKeysOfAnyYearAreParsed(t *testing.T) {
	parse, err := MapKeyParser[time.Time]()
	if err != nil {
		t.Fatal(err)
	}
	for _, year := range []int{-55_841, -4, 0, 1900, 2028, 9999, 10_000, 55_840} {
		want := time.Date(year, time.February, 29, 23, 59, 59, 1, time.UTC)
		text, err := FormatMapKey(want)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := parse(text); err != nil || !got.Equal(want) {
			t.Errorf("%s: got %v, %v", text, got, err)
		}
	}
}

func TestSwappedBoundsAreRefused(t *testing.T) {
	l, _ := movingItems(t, 4)
	for q, want := range map[PageRequest]error{
		{From: "true", To: "false", Reverse: true}: ErrBadSpan,
		{Prefix: "true", From: "1", To: "3"}:       ErrBadSpan, // a descending field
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
