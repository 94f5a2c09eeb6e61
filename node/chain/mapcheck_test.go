package chain

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

type lock struct {
	Owner  string `json:"owner"`
	Amount uint32 `json:"amount"`
	Note   string `json:"note,omitempty"`
}

func byAmount[V any](key func(V) uint32) *Index[uint32, uint64, V] {
	return NewIndex("amount", func(_ uint64, v V) uint32 { return key(v) })
}

// lockChain returns a chain at version a with the given number of lock entries. Its binary also contains version b,
// whose handler next returns.
func lockChain(t *testing.T, locks uint64, next func(old *Map[uint64, lock]) Handler) *timedChain {
	t.Helper()
	old := NewMap("locks", byAmount(func(l lock) uint32 { return l.Amount }))
	fills := On("fill", func(ctx *Context, f fill) (err error) {
		for n := f.From; n < f.To && err == nil; n++ {
			err = old.Set(ctx, n, lock{Owner: "ann", Amount: uint32(n)})
		}
		return err
	})
	l := newTimedChain(t, newSchedulerApp("a", Uses(old), fills), newSchedulerApp("b", next(old)))
	l.send(fill{0, locks})
	return l
}

// The trial migration rejects a version that cannot read an existing map. If the binary does not contain the running
// version, the trial can compare only against the state, which does not reveal every difference.
func TestTrialComparesMaps(t *testing.T) {
	type renamed struct {
		Owner string `json:"owner"`
		Sum   uint32 `json:"sum"`
		Note  string `json:"note"`
	}
	type withoutNote struct {
		Owner  string `json:"owner"`
		Amount uint32 `json:"amount"`
	}
	type longer struct {
		lock
		Until time.Time `json:"until"`
	}
	amount := func(l lock) uint32 { return l.Amount }
	for name, c := range map[string]struct {
		next         Collection
		want         string // "" if it is accepted
		stateShowsIt bool
	}{
		"a copy":      {next: NewMap("locks", byAmount(amount))},
		"a new field": {next: NewMap("locks", byAmount(func(l longer) uint32 { return l.Amount }))},
		"a new index": {
			NewMap("locks", byAmount(amount), NewIndex("owner", func(_ uint64, l lock) string { return l.Owner })),
			"index owner", true,
		},
		"no index":    {NewMap[uint64, lock]("locks"), "index amount", true},
		"another key": {NewMap("locks", NewIndex("amount", func(string, lock) uint32 { return 0 })), "(string)", true},
		"a narrower key": {
			NewMap("locks", NewIndex("amount", func(_ uint16, l lock) uint32 { return l.Amount })), "uint16", false,
		},
		"a renamed field": {NewMap("locks", byAmount(func(l renamed) uint32 { return l.Sum })), `"amount"`, true},
		"a removed field": {
			NewMap("locks", byAmount(func(l withoutNote) uint32 { return l.Amount })), `"note"`, false,
		},
		"another function": {NewMap("locks", byAmount(func(l lock) uint32 { return ^l.Amount })), "function", true},
		"another name":     {NewMap("escrows", byAmount(amount)), "is not declared by version", true},
	} {
		l := lockChain(t, 3, func(*Map[uint64, lock]) Handler { return Uses(c.next) })
		observer := newExecutor(t, l.leader.genesis, newSchedulerApp("b", Uses(c.next)))
		for e, refuses := range map[*Executor]bool{l.leader: c.want != "", observer: c.stateShowsIt} {
			_, err := e.TryMigrate(t.Context(), l.state, "b")
			if !refuses {
				if err != nil {
					t.Errorf("%s, %v: %v", name, e.CodeVersions(), err)
				}
				continue
			}
			text := fmt.Sprint(err)
			if !errors.Is(err, ErrMapChanged) || !strings.Contains(text, c.want) || !strings.Contains(text, "locks") ||
				!strings.Contains(text, "MovedMap") {
				t.Errorf("%s, %v: %v", name, e.CodeVersions(), err)
			}
		}
	}
}

// Using a MovedMap, as the trial's error message advises, passes the trial. The version after that no longer needs the
// old map.
func TestMovedMapPassesTheTrial(t *testing.T) {
	l := lockChain(t, 3, func(old *Map[uint64, lock]) Handler {
		return Uses(MovedMap("locks-2", old, func(n uint64, l lock) (uint64, string) { return n, l.Owner }, nil))
	})
	_, err := l.leader.TryMigrate(t.Context(), l.state, "b")
	must(t, err)
	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	third := newExecutor(t, l.leader.genesis, newSchedulerApp("c", Uses(NewMap[uint64, string]("locks-2"))))
	if _, err := third.TryMigrate(t.Context(), l.state, "c"); !errors.Is(err, ErrMapChanged) ||
		!strings.Contains(err.Error(), "locks-2 has not finished") {
		t.Errorf("while the old map has entries: %v", err)
	}
	l.after(StepPause)
	_, err = third.TryMigrate(t.Context(), l.state, "c")
	must(t, err)
}

// After a hot fix, the running version declares different indexes than the state contains. A migration from the schema
// that is actually stored still passes the trial.
func TestMigrationAfterAHotFix(t *testing.T) {
	l := lockChain(t, 3, func(old *Map[uint64, lock]) Handler {
		return Uses(MovedMap("locks-2", old, func(n uint64, l lock) (uint64, lock) { return n, l }, nil))
	})
	e := newExecutor(t, l.leader.genesis, newSchedulerApp("a", Uses(NewMap[uint64, lock]("locks"))),
		l.leader.codeFor("b").app)
	_, err := e.TryMigrate(t.Context(), l.state, "b")
	must(t, err)
}

// The trial migration samples only the two ends of a map, whereas CheckState reads every entry.
func TestCheckStateReadsEveryEntry(t *testing.T) {
	const locks = 1000
	for changed, trialFindsIt := range map[uint32]bool{0: true, locks / 2: false, locks - 1: true} {
		l := lockChain(t, locks, func(*Map[uint64, lock]) Handler {
			return Uses(NewMap("locks", byAmount(func(l lock) uint32 {
				if l.Amount == changed {
					return locks
				}
				return l.Amount
			})))
		})
		if _, err := l.leader.TryMigrate(t.Context(), l.state, "b"); errors.Is(err, ErrMapChanged) != trialFindsIt {
			t.Errorf("the trial, entry %d: %v", changed, err)
		}
		if err := l.leader.CheckState(t.Context(), l.state, "b"); !errors.Is(err, ErrMapChanged) {
			t.Errorf("entry %d: %v", changed, err)
		}
	}
}

// If a handler ignores ErrMapChanged and treats an unreadable entry as missing, it must not succeed, and its scheduled
// message must not be dropped.
func TestErrMapChangedCannotBeIgnored(t *testing.T) {
	unlisted := NewMap[uint64, lock]("locks")
	l := lockChain(t, 1, func(old *Map[uint64, lock]) Handler { return Uses(old) })
	careless := schedulerApp("b", Handlers{
		On("stop", func(ctx *Context, _ stop) error {
			_, _, _ = unlisted.Get(ctx, 0)
			return nil
		}),
		OnTime("note", func(ctx *Context, _ note) error {
			_, found, _ := unlisted.Get(ctx, 0)
			return Reject("gone", "found: %t", found)
		}),
	})
	l.send(plan{In: 1})
	l.leader = newExecutor(t, l.leader.genesis, l.leader.apps[0].app, careless)
	l.follower = l.leader
	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	_, results := l.after(time.Second, l.tx(stop{}))
	if !strings.Contains(fmt.Sprint(results[0].Err), ErrMapChanged.Error()) || l.events()[0].Type != EventTimerPostponed {
		t.Errorf("%+v, events %s", results[0], l.events())
	}
}

func TestTypeCompatibility(t *testing.T) {
	type tree struct{ Children []*tree }
	type otherTree struct {
		Children []otherTree `json:"children"`
		Name     string
	}
	type status string
	type quoted struct {
		N int `json:"n,string"`
	}
	type inner struct{ N int }
	type outer struct{ *inner }
	for _, c := range []struct {
		before, next any
		reads        bool
	}{
		{uint32(0), uint64(0), true},
		{uint32(0), int64(0), true},
		{uint64(0), uint32(0), false},
		{uint64(0), int64(0), false},
		{int8(0), uint64(0), false},
		{uint64(0), Amount{}, false},
		{"", PublicKey{}, false},
		{Amount{}, PublicKey{}, false},
		{PublicKey{}, "", true},
		{"", status(""), true},
		{"", []byte{}, false},
		{true, 0, false},
		{[2]int{}, []int{}, true},
		{[]int{}, [2]int{}, false},
		{[3]int{}, [2]int{}, false},
		{[]int{}, []string{}, false},
		{map[string]int{}, map[int]int{}, false},
		{map[string]int8{}, map[status]int{}, true},
		{tree{}, otherTree{}, true},
		{otherTree{}, tree{}, false},
		{inner{}, outer{}, true},
		{inner{}, quoted{}, false},
		{inner{}, json.RawMessage{}, true},
		{json.RawMessage{}, inner{}, false},
	} {
		err := typePairs{}.checkCompatible("the value", reflect.TypeOf(c.before), reflect.TypeOf(c.next))
		if (err == nil) != c.reads {
			t.Errorf("%T as %T: %v", c.before, c.next, err)
		}
	}
}

func TestKeyFieldsKeepTheirPositions(t *testing.T) {
	before := NewMap[struct{ Asset, Owner string }, int]("a").key
	must(t, NewMap[struct{ Token, Owner string }, int]("a").key.checkCompatible(before))
	if NewMap[struct{ Owner, Asset string }, int]("a").key.checkCompatible(before) == nil {
		t.Error("two fields have swapped their positions")
	}
}
