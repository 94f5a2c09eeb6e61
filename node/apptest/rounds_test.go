package apptest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

const fixtureRows, chunkRows = 100_000, 500

// countedWrite is a message that writes Rows savings accounts, and counts its executions under Name.
type countedWrite struct {
	Name   string `json:"name"`
	From   uint64 `json:"from"`
	Rows   uint64 `json:"rows"`
	Reject bool   `json:"reject"`
}

type (
	otherWrite   countedWrite // the same message with its own handler
	delayedWrite countedWrite // schedules the message
)

// executionCounts counts the executions of each countedWrite by name.
type executionCounts map[string]int

func (e executionCounts) write(ctx *chain.Context, m countedWrite) error {
	e[m.Name]++
	for n := range m.Rows {
		if err := savings.Set(ctx, m.From+n, 100); err != nil {
			return err
		}
	}
	if m.Reject {
		return errors.New("rejected")
	}
	return nil
}

func (e executionCounts) app(genesisRows uint64) chain.App {
	app := newBank("1", chain.On("write", e.write),
		chain.On("other", func(ctx *chain.Context, m otherWrite) error { return e.write(ctx, countedWrite(m)) }),
		chain.On("delayed", func(ctx *chain.Context, m delayedWrite) error {
			_, err := ctx.Schedule(ctx.Time().Add(time.Minute), countedWrite(m))
			return err
		}))
	app.Genesis = func(ctx *chain.Context, _ *chain.Genesis) error {
		return e.write(ctx, countedWrite{Name: "genesis", Rows: genesisRows})
	}
	return app
}

func (e executionCounts) want(t *testing.T, least, most int, names ...string) {
	t.Helper()
	for _, name := range names {
		if e[name] < least || e[name] > most {
			t.Errorf("%s was executed %d times, want %d to %d", name, e[name], least, most)
		}
	}
}

func TestLargeCallsAreRepeatedLessOften(t *testing.T) {
	const rows = 1000
	e := executionCounts{}
	if text := failureOf(t, e.app(rows), Options{}, func(c *Chain) {
		c.Send("ann", countedWrite{Name: "accepted", Rows: rows})
		c.Refused("ann", countedWrite{Name: "rejected", Rows: rows, Reject: true})
		c.Refused("ann", otherWrite{Name: "over the limit", Rows: chain.DefaultTxAccesses})
		c.Send("ann", delayedWrite{Name: "scheduled", Rows: rows})
		c.Wait(time.Hour)
		c.Upgrade(newBank("2", chain.OnMigrate("1", func(ctx *chain.Context) error {
			return e.write(ctx, countedWrite{Name: "migration", Rows: rows})
		})))
	}); text != "" {
		t.Fatal(text)
	}
	e.want(t, 4, 10, "genesis", "accepted", "rejected", "over the limit", "scheduled")
	e.want(t, 4, 12, "migration") // includes the trial
}

func TestSmallCallsAreFullyCheckedAfterAFixture(t *testing.T) {
	const chunks = fixtureRows / chunkRows
	e := executionCounts{}
	if text := failureOf(t, e.app(fixtureRows), Options{}, func(c *Chain) {
		for i := range uint64(chunks) {
			c.Send("ann", countedWrite{Name: "chunks", From: i * chunkRows, Rows: chunkRows})
		}
		c.Send("ann", countedWrite{Name: "accepted", Rows: 100})
		c.Refused("ann", countedWrite{Name: "rejected", Rows: 100, Reject: true})
		c.Send("ann", otherWrite{Name: "medium", Rows: 200})
		// The small scheduled message shares its block with a large one.
		c.Send("ann", delayedWrite{Name: "scheduled", Rows: 1}, delayedWrite{Name: "large", Rows: chunkRows})
		c.Wait(time.Hour)
	}); text != "" {
		t.Fatal(text)
	}
	e.want(t, 4, 4, "genesis")
	e.want(t, 5*chunks, 5*chunks+50, "chunks")
	e.want(t, 25, 30, "medium")
	e.want(t, 102, 105, "accepted", "rejected", "scheduled")
}

// A table test of a handler that reads many entries is not a fixture, so its last case is checked like its first.
func TestRepeatedScansKeepTheirRounds(t *testing.T) {
	e := executionCounts{}
	c := New(t, newBank("1", chain.On("scan", func(ctx *chain.Context, m countedWrite) error {
		for range smallCost {
			if _, _, err := ctx.Get([]byte("any")); err != nil {
				return err
			}
		}
		return e.write(ctx, m)
	})), Options{})
	for range 40 {
		c.Send("ann", countedWrite{Name: "earlier", Rows: 1})
	}
	c.Send("ann", countedWrite{Name: "last", Rows: 1})
	e.want(t, 30, 45, "last")
}

func TestSmallGenesisIsFullyChecked(t *testing.T) {
	e := executionCounts{}
	New(t, e.app(100), Options{})
	e.want(t, 102, 102, "genesis")
}

func TestNondeterministicGenesisIsReported(t *testing.T) {
	for how, rows := range map[string]uint64{"map": 0, "chance": largeBudget} {
		app := newBank("1")
		app.Genesis = func(ctx *chain.Context, _ *chain.Genesis) error {
			return errors.Join(executionCounts{}.write(ctx, countedWrite{Rows: rows}), executeFaulty(ctx, faulty{how}))
		}
		if text := failureOf(t, app, Options{}, func(*Chain) {}); !strings.Contains(text, "running Genesis again") {
			t.Errorf("%s: %q", how, text)
		}
	}
}

func TestFaultsInLargeTransactionsAreReported(t *testing.T) {
	type spoil faulty
	app := newBank("1", chain.On("spoil", func(ctx *chain.Context, m spoil) error {
		return executeFaulty(ctx, faulty(m))
	}))
	for how, want := range map[string]string{"clock": `the key "now"`, "chance": `the key "chance"`} {
		text := failureOf(t, app, Options{}, func(c *Chain) { c.Send("ann", open{0, largeBudget}, spoil{how}) })
		if !strings.Contains(text, want) {
			t.Errorf("%s: %q does not name %s", how, text, want)
		}
	}
}
