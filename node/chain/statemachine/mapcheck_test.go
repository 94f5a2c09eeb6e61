package statemachine

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

type lock struct {
	Owner  string `json:"owner"`
	Amount uint32 `json:"amount"`
	Note   string `json:"note,omitempty"`
}

func byAmount[V any](key func(V) uint32) *chain.Index[uint32, uint64, V] {
	return chain.NewIndex("amount", func(_ uint64, v V) uint32 { return key(v) })
}

// lockChain returns a chain at version a with the given number of lock entries. Its binary also contains version b,
// whose handler next returns.
func lockChain(t *testing.T, locks uint64, next func(old *chain.Map[uint64, lock]) chain.Handler) *timedChain {
	t.Helper()
	old := chain.NewMap("locks", byAmount(func(l lock) uint32 { return l.Amount }))
	fills := chain.On("fill", func(ctx *chain.Context, f fill) (err error) {
		for n := f.From; n < f.To && err == nil; n++ {
			err = old.Set(ctx, n, lock{Owner: "ann", Amount: uint32(n)})
		}
		return err
	})
	l := newTimedChain(t, newSchedulerApp("a", chain.Uses(old), fills), newSchedulerApp("b", next(old)))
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
		next         chain.Collection
		want         string // "" if it is accepted
		stateShowsIt bool
	}{
		"a copy":      {next: chain.NewMap("locks", byAmount(amount))},
		"a new field": {next: chain.NewMap("locks", byAmount(func(l longer) uint32 { return l.Amount }))},
		"a new index": {
			chain.NewMap("locks", byAmount(amount), chain.NewIndex("owner", func(_ uint64, l lock) string {
				return l.Owner
			})),
			"index owner", true,
		},
		"no index": {chain.NewMap[uint64, lock]("locks"), "index amount", true},
		"another key": {
			chain.NewMap("locks", chain.NewIndex("amount", func(string, lock) uint32 { return 0 })), "(string)", true,
		},
		"a narrower key": {
			chain.NewMap("locks", chain.NewIndex("amount", func(_ uint16, l lock) uint32 { return l.Amount })),
			"uint16", false,
		},
		"a renamed field": {chain.NewMap("locks", byAmount(func(l renamed) uint32 { return l.Sum })), `"amount"`, true},
		"a removed field": {
			chain.NewMap("locks", byAmount(func(l withoutNote) uint32 { return l.Amount })), `"note"`, false,
		},
		"another function": {
			chain.NewMap("locks", byAmount(func(l lock) uint32 { return ^l.Amount })), "function", true,
		},
		"another name": {chain.NewMap("escrows", byAmount(amount)), "is not declared by version", true},
	} {
		l := lockChain(t, 3, func(*chain.Map[uint64, lock]) chain.Handler { return chain.Uses(c.next) })
		observer := newExecutor(t, l.leader.genesis, newSchedulerApp("b", chain.Uses(c.next)))
		for e, refuses := range map[*Executor]bool{l.leader: c.want != "", observer: c.stateShowsIt} {
			_, err := e.TryMigrate(t.Context(), l.state, "b")
			if !refuses {
				if err != nil {
					t.Errorf("%s, %v: %v", name, e.CodeVersions(), err)
				}
				continue
			}
			text := fmt.Sprint(err)
			if !errors.Is(err, chain.ErrMapChanged) || !strings.Contains(text, c.want) ||
				!strings.Contains(text, "locks") ||
				!strings.Contains(text, "MovedMap") {
				t.Errorf("%s, %v: %v", name, e.CodeVersions(), err)
			}
		}
	}
}

// Using a MovedMap, as the trial's error message advises, passes the trial. The version after that no longer needs the
// old map.
func TestMovedMapPassesTheTrial(t *testing.T) {
	l := lockChain(t, 3, func(old *chain.Map[uint64, lock]) chain.Handler {
		return chain.Uses(chain.MovedMap("locks-2", old, func(n uint64, l lock) (uint64, string) {
			return n, l.Owner
		}, nil))
	})
	_, err := l.leader.TryMigrate(t.Context(), l.state, "b")
	must(t, err)
	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	third := newExecutor(t, l.leader.genesis, newSchedulerApp("c", chain.Uses(chain.NewMap[uint64, string]("locks-2"))))
	if _, err := third.TryMigrate(t.Context(), l.state, "c"); !errors.Is(err, chain.ErrMapChanged) ||
		!strings.Contains(err.Error(), "locks-2 has not finished") {
		t.Errorf("while the old map has entries: %v", err)
	}
	l.after(chain.StepPause)
	_, err = third.TryMigrate(t.Context(), l.state, "c")
	must(t, err)
}

// After a hot fix, the running version declares different indexes than the state contains. A migration from the schema
// that is actually stored still passes the trial.
func TestMigrationAfterAHotFix(t *testing.T) {
	l := lockChain(t, 3, func(old *chain.Map[uint64, lock]) chain.Handler {
		return chain.Uses(chain.MovedMap("locks-2", old, func(n uint64, l lock) (uint64, lock) { return n, l }, nil))
	})
	e := newExecutor(t, l.leader.genesis, newSchedulerApp("a", chain.Uses(chain.NewMap[uint64, lock]("locks"))),
		l.leader.codeFor("b").app)
	_, err := e.TryMigrate(t.Context(), l.state, "b")
	must(t, err)
}

// The trial migration samples only the two ends of a map, whereas CheckState reads every entry.
func TestCheckStateReadsEveryEntry(t *testing.T) {
	const locks = 1000
	for changed, trialFindsIt := range map[uint32]bool{0: true, locks / 2: false, locks - 1: true} {
		l := lockChain(t, locks, func(*chain.Map[uint64, lock]) chain.Handler {
			return chain.Uses(chain.NewMap("locks", byAmount(func(l lock) uint32 {
				if l.Amount == changed {
					return locks
				}
				return l.Amount
			})))
		})
		if _, err := l.leader.TryMigrate(t.Context(), l.state, "b"); errors.Is(err,
			chain.ErrMapChanged) != trialFindsIt {
			t.Errorf("the trial, entry %d: %v", changed, err)
		}
		if err := l.leader.CheckState(t.Context(), l.state, "b"); !errors.Is(err, chain.ErrMapChanged) {
			t.Errorf("entry %d: %v", changed, err)
		}
	}
}

// If a handler ignores ErrMapChanged and treats an unreadable entry as missing, it must not succeed, and its scheduled
// message must not be dropped.
func TestErrMapChangedCannotBeIgnored(t *testing.T) {
	unlisted := chain.NewMap[uint64, lock]("locks")
	l := lockChain(t, 1, func(old *chain.Map[uint64, lock]) chain.Handler { return chain.Uses(old) })
	careless := schedulerApp("b", chain.Handlers{
		chain.On("stop", func(ctx *chain.Context, _ stop) error {
			_, _, _ = unlisted.Get(ctx, 0)
			return nil
		}),
		chain.OnTime("note", func(ctx *chain.Context, _ note) error {
			_, found, _ := unlisted.Get(ctx, 0)
			return chain.Reject("gone", "found: %t", found)
		}),
	})
	l.send(plan{In: 1})
	l.leader = newExecutor(t, l.leader.genesis, l.leader.apps[0].app, careless)
	l.follower = l.leader
	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	_, results := l.after(time.Second, l.tx(stop{}))
	if !strings.Contains(fmt.Sprint(results[0].Err), chain.ErrMapChanged.Error()) ||
		l.events()[0].Type != chain.EventTimerPostponed {
		t.Errorf("%+v, events %s", results[0], l.events())
	}
}
