package apptest

import (
	"context"
	"database/sql"
	"fmt"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
)

type fixtureRow struct {
	ID       uint64 `json:"id"`
	Customer string `json:"customer"`
	Total    uint64 `json:"total"`

	Lines []fixtureLine `json:"lines,omitempty"`
}

type fixtureLine struct {
	Item     string `json:"item"`
	Quantity uint64 `json:"quantity"`
}

type fixtureChunk struct {
	Rows []fixtureRow `json:"rows"`
}

// withEvents declares the events of a loading bank, so that a Chain checks each event against its type.
func withEvents(app chain.App) chain.App {
	app.Events = []chain.EventType{chain.Emits[fixtureRow]("loaded")}
	return app
}

// withIndexer adds an Indexer, so that a Chain writes each block to the standard SQL tables.
func withIndexer(app chain.App) chain.App {
	app.Indexer = noTables{}
	return app
}

type noTables struct{}

func (noTables) IndexSchema() []string                                   { return nil }
func (noTables) Index(context.Context, *sql.Tx, *chain.FinalBlock) error { return nil }

// BenchmarkFixture loads 100,000 rows, and reports the CPU time of a whole test as a multiple of a single execution.
// The test includes encoding, signing, and the checks at its end. The ratio should not exceed 8.
//
//	go test -run '^$' -bench Fixture -benchtime 1x ./node/apptest
func BenchmarkFixture(b *testing.B) {
	rows := make([]fixtureRow, fixtureRows)
	for i := range rows {
		rows[i] = fixtureRow{ID: uint64(i), Customer: fmt.Sprint("customer-", i%6000), Total: uint64(i % 997)}
	}
	wideRows, lines := slices.Clone(rows), slices.Repeat([]fixtureLine{{"a book about distributed systems", 3}}, 8)
	for i := range wideRows {
		wideRows[i].Lines = lines
	}
	var chunks, ranges []any
	for part := range slices.Chunk(rows, chunkRows) {
		chunks = append(chunks, fixtureChunk{part})
		ranges = append(ranges, open{part[0].ID, part[0].ID + chunkRows})
	}
	plain := chain.NewMap[uint64, fixtureRow]("rows")
	indexed := chain.NewMap("rows", chain.NewIndex("customer", func(_ uint64, r fixtureRow) string {
		return r.Customer
	}))
	for _, test := range []struct {
		name     string
		app      chain.App
		messages []any
	}{
		{"genesis/plain", newLoadingBank(plain, rows, false), nil},
		{"genesis/indexed", newLoadingBank(indexed, rows, false), nil},
		{"genesis/wide", newLoadingBank(plain, wideRows, false), nil},
		{"chunks/plain", newLoadingBank(plain, nil, false), chunks},
		{"chunks/indexed", newLoadingBank(indexed, nil, false), chunks},
		{"chunks/events", withEvents(newLoadingBank(plain, nil, true)), chunks},
		{"chunks/sql", withIndexer(newLoadingBank(plain, nil, false)), chunks},
		{"chunks/generated", newBank("1"), ranges},
	} {
		b.Run(test.name, func(b *testing.B) {
			txs := signMessages(b, test.app, test.messages)
			var single, whole time.Duration
			for b.Loop() {
				single += cpuTimeOf(func() { executeOnce(b, test.app, txs) })
				whole += cpuTimeOf(func() { runWholeTest(b, test.app, test.messages) })
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(whole.Seconds()/float64(b.N), "cpu-s/test")
			b.ReportMetric(float64(whole)/float64(single), "ratio")
		})
	}
}

// newLoadingBank returns an application that stores genesisRows and every fixtureChunk in table. If emit is true, it
// emits an event for each row.
func newLoadingBank(table *chain.Map[uint64, fixtureRow], genesisRows []fixtureRow, emit bool) chain.App {
	load := func(ctx *chain.Context, m fixtureChunk) error {
		for _, r := range m.Rows {
			err := table.Set(ctx, r.ID, r)
			if err == nil && emit {
				err = ctx.Emit("loaded", r)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	app := newBank("1", chain.Uses(table), chain.On("load", load))
	app.Genesis = func(ctx *chain.Context, _ *chain.Genesis) error {
		return load(ctx, fixtureChunk{genesisRows})
	}
	return app
}

// signMessages returns one transaction for each message.
func signMessages(b *testing.B, app chain.App, messages []any) []*block.Tx {
	b.Helper()
	texts, err := encodeMessages([]chain.App{app}, messages)
	if err != nil {
		b.Fatal(err)
	}
	txs := make([]*block.Tx, len(texts))
	for i, text := range texts {
		if txs[i], err = client.Build(client.Chain{ID: chainID}, Key("ann"), uint64(i), 0, text); err != nil {
			b.Fatal(err)
		}
	}
	return txs
}

// executeOnce runs Genesis, and builds one block for each transaction.
func executeOnce(b *testing.B, app chain.App, txs []*block.Tx) {
	b.Helper()
	ex, err := statemachine.New(new(Options).genesis(b, app), app)
	if err != nil {
		b.Fatal(err)
	}
	_, state, err := ex.Genesis(nil)
	if err != nil {
		b.Fatal(err)
	}
	for _, raw := range txs {
		tx, err := ex.Parse(raw)
		if err != nil {
			b.Fatal(err)
		}
		built, next, results, err := ex.Build(state, statemachine.BuildSpec{}, []*statemachine.Tx{tx})
		if built == nil {
			b.Fatal(results, err)
		}
		state = next
	}
}

// cleanupTB collects cleanup functions, so that a benchmark can include them in its measurement.
type cleanupTB struct {
	testing.TB
	cleanups []func()
}

func (c *cleanupTB) Cleanup(fn func()) { c.cleanups = append(c.cleanups, fn) }

func runWholeTest(b *testing.B, app chain.App, messages []any) {
	b.Helper()
	tb := &cleanupTB{TB: b}
	c := New(tb, app, Options{})
	for _, m := range messages {
		c.Send("ann", m)
	}
	for _, cleanup := range slices.Backward(tb.cleanups) {
		cleanup()
	}
}

// cpuTimeOf returns the CPU time that the process uses while fn runs, including garbage collection.
func cpuTimeOf(fn func()) time.Duration {
	now := func() time.Duration {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // fails only for invalid arguments
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	runtime.GC()
	start := now()
	fn()
	return now() - start
}
