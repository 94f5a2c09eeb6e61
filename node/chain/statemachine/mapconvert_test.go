package statemachine

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

func keepLock(n uint64, l lock) (uint64, lock) { return n, l }

// One entry in the middle of the map cannot be moved. Neither the trial's sample nor its first step contains it.
func TestCheckStateConvertsEveryEntry(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const locks, rare = 600, 400
	padded := func(n uint64, size int) string {
		if n != rare {
			return ""
		}
		return strings.Repeat("x", size)
	}
	withIndex := func(name string, old *chain.Map[uint64, lock]) chain.Handler {
		byText := chain.NewIndex("text", func(n uint64, _ lock) string { return padded(n, 500) })
		return chain.Uses(chain.MovedMap(name, old, keepLock, nil, byText))
	}
	for want, next := range map[string]func(old *chain.Map[uint64, lock]) chain.Handler{
		"map locks-2: the key in index text has": func(old *chain.Map[uint64, lock]) chain.Handler {
			return withIndex("locks-2", old)
		},
		"map locks-3: the key in index text has": func(old *chain.Map[uint64, lock]) chain.Handler {
			return withIndex("locks-3", chain.MovedMap("locks-2", old, keepLock, nil))
		},
		"map locks-2: the value has": func(old *chain.Map[uint64, lock]) chain.Handler {
			grow := func(n uint64, _ lock) (uint64, string) { return n, padded(n, 2<<20) }
			return chain.Uses(chain.MovedMap("locks-2", old, grow, nil))
		},
		"oldKey does not map the new key back": func(old *chain.Map[uint64, lock]) chain.Handler {
			return chain.Uses(chain.MovedMap("locks-2", old, keepLock, func(n uint64) (uint64, bool) {
				return n, n != rare
			}))
		},
		"divide by zero": func(old *chain.Map[uint64, lock]) chain.Handler {
			divide := func(n uint64, _ lock) (uint64, uint64) { return n, 1 / (n - rare) }
			return chain.Uses(chain.MovedMap("locks-2", old, divide, nil))
		},
	} {
		l := lockChain(t, locks, next)
		_, err := l.leader.TryMigrate(t.Context(), l.state, "b")
		must(t, err)
		if err := l.leader.CheckState(t.Context(), l.state, "b"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		// The real migration stalls for the same reason.
		if fault := l.upgrade("b"); fault != nil {
			t.Fatal(fault)
		}
		for l.state.Migration() != nil && l.state.Migration().Problem == "" {
			l.after(chain.StepPause)
		}
		if p, err := l.state.Postponed(); err != nil || !strings.Contains(p.Reason, want) {
			t.Errorf("postponed: got %+v, %v, want %q", p, err, want)
		}
	}
}

// OnMigrate runs before the first step, so it can delete an entry that would stall the migration.
func TestConversionIsCheckedAfterOnMigrate(t *testing.T) {
	const locks, oversized = 300, 299 // in the trial's sample, but not in its first step
	old := chain.NewMap[uint64, lock]("locks")
	moved := chain.MovedMap("locks-2", old, func(n uint64, _ lock) (uint64, string) {
		if n == oversized {
			return n, strings.Repeat("x", 2<<20)
		}
		return n, ""
	}, nil)
	fills := chain.On("fill", func(ctx *chain.Context, f fill) (err error) {
		for n := f.From; n < f.To && err == nil; n++ {
			err = old.Set(ctx, n, lock{})
		}
		return err
	})
	deletes := func(n uint64) chain.Handler {
		return chain.OnMigrate("a", func(ctx *chain.Context) error { return moved.Delete(ctx, n) })
	}
	l := newTimedChain(t, newSchedulerApp("a", chain.Uses(old), fills),
		newSchedulerApp("repairs", chain.Uses(moved), deletes(oversized)),
		newSchedulerApp("stalls", chain.Uses(moved), deletes(0)))
	l.send(fill{0, locks})
	for version, want := range map[string]error{"repairs": nil, "stalls": chain.ErrEntrySize} {
		if err := l.leader.CheckState(t.Context(), l.state, version); !errors.Is(err, want) {
			t.Errorf("CheckState of %s: got %v, want %v", version, err, want)
		}
		if _, err := l.leader.TryMigrate(t.Context(), l.state, version); !errors.Is(err, want) {
			t.Errorf("TryMigrate of %s: got %v, want %v", version, err, want)
		}
	}
	if fault := l.upgrade("repairs"); fault != nil {
		t.Fatal(fault)
	}
	for l.state.Migration() != nil && l.state.Migration().Problem == "" {
		l.after(chain.StepPause)
	}
	if p := l.state.Migration(); p != nil {
		t.Errorf("the migration has stalled: %s", p.Problem)
	}
}

func TestCheckStateKeepsNoConvertedEntries(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	const locks, valueBytes = 500, 64 << 10
	var heap []int64 // at the first and at the last entry
	l := lockChain(t, locks, func(old *chain.Map[uint64, lock]) chain.Handler {
		return chain.Uses(chain.MovedMap("locks-2", old, func(n uint64, _ lock) (uint64, string) {
			if n == 0 || n == locks-1 {
				var stats runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&stats)
				heap = append(heap, int64(stats.HeapAlloc))
			}
			return n, strings.Repeat("x", valueBytes)
		}, nil))
	})
	must(t, l.leader.CheckState(t.Context(), l.state, "b"))
	if len(heap) != 2 || heap[1]-heap[0] > locks*valueBytes/2 {
		t.Errorf("heap sizes %v while converting %d bytes", heap, locks*valueBytes)
	}
}

// Messages that are postponed later must not hide the migration, which may be the cause of their failure.
func TestPostponedPrefersAStalledMigration(t *testing.T) {
	l := stuckMigration(t)
	o := newOverlay(l.state.tree)
	later := &scheduledMessage{timer: 99, postponed: 1, upgradeCount: 1, queuedMs: 1 << 60, message: []byte(`{"type":"x"}`)}
	err := o.putScheduled(later, "another reason")
	st := *l.state
	tree, _, commitErr := o.commit()
	must(t, errors.Join(err, commitErr))
	st.tree = tree
	if p, err := st.Postponed(); err != nil || p.Count != 2 || p.Type != "" || !strings.Contains(p.Reason, "surprise") {
		t.Errorf("got %+v, %v", p, err)
	}
}
