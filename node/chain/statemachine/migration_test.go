package statemachine

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

type fill struct {
	From uint64 `json:"from"`
	To   uint64 `json:"to"`
}

// fills returns a handler for "fill" messages, which write entries to the old Map.
func (m itemMaps) fills() chain.Handler {
	return chain.On("fill", func(ctx *chain.Context, f fill) error {
		for n := f.From; n < f.To; n++ {
			if err := m.old.Set(ctx, int(n), "a"); err != nil {
				return err
			}
		}
		return nil
	})
}

func count[K, V any](r chain.Reader, m *chain.Map[K, V], s chain.Span) (n int, err error) {
	err = m.Range(r, s, func(K, V) (bool, error) {
		n++
		return true, nil
	})
	return n, err
}

// A migration moves 20,000 entries while clients modify them. Every entry remains readable after every block.
func TestMigrationOverManyBlocks(t *testing.T) {
	entries := 20_000
	if testing.Short() {
		entries = 3000
	}
	m := newItemMaps()
	raise := chain.On("raise", func(ctx *chain.Context, f fill) error {
		v, _, err := m.items.Get(ctx, keyOfItem(int(f.From)))
		v.Price++
		return errors.Join(err, m.items.Set(ctx, keyOfItem(int(f.From)), v))
	})
	l := newTimedChain(t, newSchedulerApp("a", m.fills()), newSchedulerApp("b", raise, chain.Uses(m.items)))
	l.send(fill{0, uint64(entries / 2)})
	l.send(fill{uint64(entries / 2), uint64(entries)})

	trial, err := l.leader.TryMigrations(t.Context(), l.state, "b")
	must(t, err)
	must(t, trial.Run(t.Context(), 3))
	left, err := trial.Remaining(t.Context())
	if err != nil || trial.Entries != 3*stepEntries || left != entries-trial.Entries {
		t.Errorf("the trial has changed %d entries, and %d are left, %v", trial.Entries, left, err)
	}

	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	raised, blocks := map[int]uint64{}, 0
	for ; l.state.Migration() != nil; blocks++ {
		n := blocks * 7919 % entries
		raised[n]++
		if b, _ := l.after(chain.StepPause, l.tx(fill{From: uint64(n)})); len(b.Txs) != 2 {
			t.Fatalf("a block with %d transactions", len(b.Txs))
		}
		r := l.state.View("diary")
		for _, n := range []int{0, n, entries - 1} {
			if v, _, err := m.items.Get(r, keyOfItem(n)); err != nil || v.Price != 1+raised[n] {
				t.Fatalf("entry %d is %v, %v", n, v, err)
			}
		}
		if blocks%(entries/1000-1) != 0 {
			continue
		}
		moved, err1 := count(r, m.items, chain.All().Moved())
		left, err2 := count(r, m.old, chain.All())
		both, err := count(r, m.items, chain.All())
		if moved+left != entries || errors.Join(err1, err2) != nil ||
			errors.Is(err, chain.ErrMoving) != (left > appdef.MaxUnmoved) || err == nil && both != entries {
			t.Fatalf("%d have moved, %d are left, together %d: %v", moved, left, both, errors.Join(err1, err2, err))
		}
	}
	if _, waits := l.state.NextDue(); blocks != entries/stepEntries || waits ||
		l.events()[0].Type != chain.EventMigrated {
		t.Errorf("%d blocks, work waits: %t, events %s", blocks, waits, l.events())
	}
	must(t, l.state.View("diary").Range([]byte("old\x00i"), []byte("old\x01"), func(key, _ []byte) bool {
		t.Errorf("%q is left", key)
		return false
	}))
}

// payOut returns a migration that mints gold for each entry without moving it, and panics at the entry failAt.
func payOut(t *testing.T, m itemMaps, name string, failAt int) withMigration {
	t.Helper()
	failKey := rawKey(t, m.old, failAt)
	return newMigration(t, m, name, func(ctx *chain.Context, key, _ []byte) error {
		if bytes.Equal(key, failKey) {
			panic("a surprise")
		}
		return errors.Join(ctx.Mint(newWallet(0).pub, "gold", chain.NewAmount(1)), ctx.Emit("paid", nil))
	})
}

// withMigration is a map with an arbitrary migration attached, which an App cannot declare.
type withMigration struct {
	appdef.AnyMap[chain.Reader, *chain.Context]
	old       appdef.AnyMap[chain.Reader, *chain.Context]
	migration *appdef.Migration[*chain.Context]
}

// newMigration returns a map whose migration calls change for each entry of m.old.
func newMigration(
	t *testing.T, m itemMaps, name string, change func(ctx *chain.Context, key, value []byte) error,
) withMigration {
	t.Helper()
	return withMigration{
		AnyMap: anyMap(t, chain.NewMap[int, int](name)), old: anyMap(t, m.old),
		migration: &appdef.Migration[*chain.Context]{Name: name, Prefix: appdef.ValuePrefix("old"), Change: change},
	}
}

func (w withMigration) Describe() appdef.MapInfo[chain.Reader, *chain.Context] {
	d := w.AnyMap.Describe()
	d.Old = w.old
	d.Migration = w.migration
	return d
}

// newMigratingChain is like [newTimedChain], but adds migrations to the apps, by version.
func newMigratingChain(t *testing.T, migrations map[string][]withMigration, apps ...chain.App) *timedChain {
	t.Helper()
	l := newTimedChain(t, apps...)
	for _, e := range []**Executor{&l.leader, &l.follower} {
		*e = newExecutor(t, (*e).genesis, apps...) // the migrations change block 0
		for version, list := range migrations {
			for _, m := range list {
				must(t, (*e).codeFor(version).addMap(m, false))
			}
		}
	}
	var err error
	_, l.state, err = l.leader.Genesis(nil)
	must(t, err)
	return l
}

// stuckMigration returns a chain at version b, whose migration has failed at entry 600 of 1000. Version c omits the
// migration, and version d fixes it.
func stuckMigration(t *testing.T) *timedChain {
	t.Helper()
	m := newItemMaps()
	l := newMigratingChain(t, map[string][]withMigration{
		"a":     {payOut(t, m, "never", -1)},
		"b":     {payOut(t, m, "pay", 600)},
		"d":     {payOut(t, m, "second", -1), payOut(t, m, "pay", -1), payOut(t, m, "never", -1)},
		"e":     {payOut(t, m, "pay", -1)},
		"early": {payOut(t, m, "pay", 0)},
	}, newSchedulerApp("a", m.fills()), newSchedulerApp("b"), newSchedulerApp("c", chain.Uses(m.old)),
		newSchedulerApp("d"), newSchedulerApp("e"), newSchedulerApp("early"))
	l.send(fill{0, 1000})
	if _, err := l.leader.TryMigrate(t.Context(), l.state, "early"); err == nil ||
		!strings.Contains(err.Error(), "a surprise") {
		t.Errorf("the trial of a migration whose first step fails: %v", err)
	}
	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	for l.state.Migration().Problem == "" {
		l.after(chain.StepPause)
	}
	return l
}

func TestFailedMigrationCanBeFixed(t *testing.T) {
	l := stuckMigration(t)
	p := l.state.Migration()
	if events := l.events(); p.Entries == 0 || p.Entries > 600 || !strings.Contains(p.Problem, "a surprise") ||
		len(events) != 1 || events[0].Type != chain.EventTimerPostponed ||
		balance(t, l.state, l.user.pub, "gold") != fmt.Sprint(50+p.Entries) {
		t.Fatalf("%+v, events %s, gold %s", p, events, balance(t, l.state, l.user.pub, "gold"))
	}
	l.send(plan{In: 1, Text: "the chain goes on"})
	l.after(time.Second)
	l.wantNotes("the chain goes on")
	if _, err := l.leader.TryMigrate(t.Context(), l.state, "c"); err == nil ||
		!strings.Contains(err.Error(), "is missing from version") {
		t.Errorf("a version without the migration: %v", err)
	}
	minted := p.Entries
	if fault := l.upgrade("d"); fault != nil || !slices.Equal(l.state.Migration().Names, []string{"pay", "second"}) {
		t.Fatalf("%v, %+v", fault, l.state.Migration())
	}
	for l.state.Migration() != nil {
		if b, _ := l.after(chain.StepPause); b == nil {
			t.Fatalf("no step follows: %+v", l.state.Migration())
		}
		for _, e := range l.events() {
			if e.Type == chain.EventMint {
				minted++
			}
		}
	}
	if fault := l.upgrade("e"); fault != nil || l.state.Migration() != nil {
		t.Errorf("a migration begins again: %v", fault)
	}
	if gold := balance(t, l.state, l.user.pub, "gold"); gold != "2050" || minted != 2000 {
		t.Errorf("%s gold, %d events: not each of two migrations has seen each entry once", gold, minted)
	}
}

// A migration step with too many events is postponed, and its block remains valid.
func TestMigrationStepWithTooManyEvents(t *testing.T) {
	m := newItemMaps()
	oneMiB := map[string]string{"text": strings.Repeat("x", 1<<20)}
	large := newMigration(t, m, "large", func(ctx *chain.Context, _, _ []byte) error {
		Host{ctx: callOf(ctx)}.Charge(maxTimerAccesses) // use up the block's budget for scheduled messages
		for range 32 {
			Host{ctx: callOf(ctx)}.Emit("bridge.large", oneMiB)
		}
		return nil
	})
	l := newMigratingChain(t, map[string][]withMigration{"b": {large}},
		newSchedulerApp("a", m.fills(), chain.Uses(m.old)), newSchedulerApp("b"))
	l.send(fill{0, 1})
	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	l.after(chain.StepPause)
	if p := l.state.Migration(); p == nil || p.Entries != 0 || !strings.Contains(p.Problem, "bytes of events") {
		t.Errorf("got the progress %+v, want a first step that exceeded the event limit", p)
	}
	if events := l.events(); len(events) != 1 || events[0].Type != chain.EventTimerPostponed {
		t.Errorf("got %d events, want only %s", len(events), chain.EventTimerPostponed)
	}
}

func TestMoveThatLosesEntriesFails(t *testing.T) {
	m := newItemMaps()
	halved := chain.MovedMap("halved", m.old, func(n int, text string) (int, string) { return n / 2, text },
		func(n int) (int, bool) { return 2 * n, true })
	l := newTimedChain(t, newSchedulerApp("a", m.fills()), newSchedulerApp("b", chain.Uses(halved)))
	l.send(fill{0, 2})
	if _, err := l.leader.TryMigrate(t.Context(), l.state, "b"); err == nil ||
		!strings.Contains(err.Error(), "oldKey") {
		t.Errorf("two entries get one key: %v", err)
	}
}

func TestMoveThatChangesAKeptIndexFails(t *testing.T) {
	m := itemMapsWith("rank")
	costlier := chain.MovedMap("dearer", m.old, func(n int, text string) (int, item) { return n, item{text, 100} }, nil,
		chain.NewIndex("rank", func(_ int, v item) itemRank { return itemRank(v) }))
	l := newTimedChain(t, newSchedulerApp("a", m.fills()), newSchedulerApp("b", chain.Uses(costlier)))
	l.send(fill{0, 1})
	if _, err := l.leader.TryMigrate(t.Context(), l.state, "b"); err == nil ||
		!strings.Contains(err.Error(), "new name") {
		t.Errorf("an index has other keys under its old name: %v", err)
	}
}

func TestRehearsalRunsTimers(t *testing.T) {
	forgetful := schedulerApp("b", chain.Handlers{chain.On("plan", func(*chain.Context, plan) error { return nil })})
	l := newTimedChain(t, newSchedulerApp("a"), forgetful, newSchedulerApp("same"))
	l.send(plan{In: 1, Text: "a"}, plan{In: 1, Text: "b"})
	start := l.state
	b, _ := l.after(time.Second, l.tx(plan{In: 1, Text: "c"}))
	if _, err := l.leader.TryMigrate(t.Context(), start, "b"); !errors.Is(err, chain.ErrBadSchedule) ||
		!strings.Contains(err.Error(), `{"type":"note","text":"a"}`) {
		t.Errorf("a version that cannot decode the waiting messages: %v", err)
	}
	r, err := l.leader.Rehearse(t.Context(), start, "same", b.Header.Height,
		func(block.Height) (*block.Block, error) { return b, nil })
	must(t, err)
	if notes, _, _ := r.State.View("diary").Get([]byte("notes")); len(r.Rejected) > 0 || string(notes) != "a b " {
		t.Errorf("notes %q, rejected %+v", notes, r.Rejected)
	}
	if fault := l.upgrade("b"); fault != nil { // skips the trial migration
		t.Fatal(fault)
	}
	forgetful.Version = "c"
	next := newExecutor(t, l.leader.genesis, l.leader.codeFor("b").app, forgetful)
	_, err = next.TryMigrate(t.Context(), l.state, "c")
	must(t, err)
}

// A scheduled message that needs an ordering that the migration has not finished building is postponed, and runs later.
// A message that its handler rejects is still dropped.
func TestTimerFailureDuringMigrationIsPostponed(t *testing.T) {
	m := newItemMaps()
	census := chain.OnTime("note", func(ctx *chain.Context, text note) error {
		if err := executeNote(ctx, text); err != nil {
			return err
		}
		_, err := count(ctx, m.items, chain.All())
		return err
	})
	l := newTimedChain(t, newSchedulerApp("a", m.fills()),
		schedulerApp("b", chain.Handlers{m.fills(), census, chain.Uses(m.items)}))
	l.send(fill{0, appdef.MaxUnmoved + 1}, plan{In: 1, Text: "counted"}, plan{In: 1, Text: "bad rejection"})
	if fault := l.upgrade("b"); fault != nil {
		t.Fatal(fault)
	}
	l.after(time.Millisecond)
	events := l.events()
	if len(events) != 2 || events[0].Type != chain.EventTimerPostponed || events[1].Type != chain.EventTimerFailed {
		t.Errorf("events %s", events)
	}
	for l.state.Migration() != nil {
		l.after(chain.StepPause)
	}
	l.after(minPostponeDelay)
	l.wantNotes("counted")
	if _, left := l.state.NextDue(); left {
		t.Error("work is left")
	}
}
