package statemachine

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// expectCoverage builds a block after d, and checks what it has reached.
func (l *timedChain) expectCoverage(want Coverage, d time.Duration, txs ...*Tx) {
	l.t.Helper()
	parent := l.state
	b, _ := l.after(d, txs...)
	if b == nil {
		l.t.Fatal("no block was built")
	}
	rec, err := l.leader.Record(parent, b)
	must(l.t, err)
	if got := rec.Coverage(); fmt.Sprint(got) != fmt.Sprint(want) {
		l.t.Errorf("block %d: got %+v, want %+v", b.Header.Height, got, want)
	}
}

func TestCoverageOfWrites(t *testing.T) {
	texts, empty := chain.NewMap("texts", indexByLength()), chain.NewMap[int, string]("empty")
	changed := Coverage{Maps: []string{"texts"}}
	for name, c := range map[string]struct {
		handle func(ctx *chain.Context) error
		want   Coverage
	}{
		"set":            {func(ctx *chain.Context) error { return texts.Set(ctx, 2, "b") }, changed},
		"delete":         {func(ctx *chain.Context) error { return texts.Delete(ctx, 1) }, changed},
		"same value":     {func(ctx *chain.Context) error { return texts.Set(ctx, 1, "a") }, Coverage{}},
		"delete nothing": {func(ctx *chain.Context) error { return texts.Delete(ctx, 2) }, Coverage{}},
		"raw key":        {func(ctx *chain.Context) error { return ctx.Set([]byte("texts"), []byte("b")) }, Coverage{}},
		"balance":        {func(ctx *chain.Context) error { return ctx.Mint(ctx.Sender(), "gold", chain.NewAmount(1)) }, Coverage{}},
		"rolled back": {func(ctx *chain.Context) error {
			_ = ctx.Try(func() error { return errors.Join(texts.Set(ctx, 2, "b"), errors.New("refused")) })
			return nil
		}, Coverage{}},
		"restored": {func(ctx *chain.Context) error {
			return errors.Join(texts.Set(ctx, 1, "bb"), ctx.Try(func() error { return texts.Set(ctx, 1, "a") }))
		}, Coverage{}},
		"only the schema remains": {func(ctx *chain.Context) error {
			return errors.Join(empty.Set(ctx, 1, "a"), empty.Delete(ctx, 1))
		}, Coverage{}},
	} {
		t.Run(name, func(t *testing.T) {
			app := newSchedulerApp("a", chain.Uses(texts, empty),
				chain.On("write", func(ctx *chain.Context, _ struct{}) error { return c.handle(ctx) }))
			app.Genesis = func(ctx *chain.Context, _ *chain.Genesis) error { return texts.Set(ctx, 1, "a") }
			l := newTimedChain(t, app)
			l.expectCoverage(c.want, 0, l.tx(struct{}{}))
		})
	}
}

func TestCoverageOfScheduledMessages(t *testing.T) {
	for text, want := range map[string]Coverage{
		"fine":          {Scheduled: []string{"note"}},
		"bad rejection": {},
		"bad error":     {},
	} {
		t.Run(text, func(t *testing.T) {
			l := newTimedChain(t, newSchedulerApp("a"))
			l.expectCoverage(Coverage{}, 0, l.tx(plan{In: 1, Text: text}))
			l.expectCoverage(want, time.Second)
		})
	}
}

// A migration step does not count, and deleting an entry that has yet to move counts for the new map.
func TestCoverageDuringMigration(t *testing.T) {
	old := chain.NewMap[int, string]("old")
	moved := chain.MovedMap("new", old, keepText, nil)
	l := newTimedChain(t, newSchedulerApp("a", itemMaps{old: old}.fills(), chain.Uses(old)),
		newSchedulerApp("b", chain.Uses(moved),
			chain.On("delete", func(ctx *chain.Context, _ struct{}) error { return moved.Delete(ctx, 0) })))
	l.send(fill{0, 2})
	l.mustUpgrade("b")
	l.expectCoverage(Coverage{Maps: []string{"new"}}, 0, l.tx(struct{}{}))
	l.expectCoverage(Coverage{}, chain.StepPause)
	if maps, scheduled := l.leader.Coverable("b"); fmt.Sprint(maps, scheduled) != "[new] [note]" {
		t.Errorf("got the maps %q and the scheduled messages %q, want new and note", maps, scheduled)
	}
}
