package cli

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"log"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// oops is the Loader and the Indexer of the application that newOops returns.
type oops struct{}

// dateFile is the environment variable that names a file whose content stands in for the wall clock.
const dateFile = "TEST_DATE_FILE"

type (
	// mistake is the "do" message. If What starts with "later ", the fault occurs in a scheduled message instead.
	mistake struct {
		What string `json:"what"`
	}
	laterMistake mistake
)

var oopsNotes = chain.NewMap[string, string]("notes")

// newOops returns an application that exhibits the faults described in coding/faults.md.
func newOops(version string) chain.App {
	later := func(ctx *chain.Context, m laterMistake) error { return makeMistake(ctx, mistake(m)) }
	ask := func(_ chain.Reader, q mistake) (string, error) { return "fine", makeMistake(nil, q) }
	return chain.App{
		Name: "oops", Version: version, Loader: oops{}, Indexer: oops{},
		Handlers: chain.Handlers{
			chain.Transfers(), chain.On("do", makeMistake), chain.OnTime("later", later), chain.Uses(oopsNotes),
		},
		Queries: chain.Queries{chain.OnQuery("ask", ask), chain.OnQuery("other", ask)},
	}
}

// changedOops returns a variant of oops with the same version name, but with different messages and a renamed field in
// its stored data.
func changedOops() chain.App {
	type user struct {
		Credits uint64 `json:"balance"`
	}
	a := newOops("oops-1")
	a.Handlers[1] = chain.On("do", func(ctx *chain.Context, _ struct {
		What string `json:"what"`
		Text string `json:"text,omitempty"`
	},
	) error {
		_, err := chain.NewValue[user]("user").Get(ctx)
		return err
	})
	return a
}

// seedOops gives oops a different initial state.
func seedOops(ctx *chain.Context, _ *chain.Genesis) error {
	return oopsNotes.Set(ctx, "a", "b")
}

// oopsWorker sends one message.
type oopsWorker struct{}

func (oopsWorker) Work(
	ctx context.Context, _ json.RawMessage, send func(context.Context, ...any) (api.Receipt, error),
) error {
	_, err := send(ctx, mistake{"nothing"})
	return err
}

func makeMistake(ctx *chain.Context, m mistake) (err error) {
	if what, ok := strings.CutPrefix(m.What, "later "); ok {
		_, err := ctx.Schedule(ctx.Time(), laterMistake{what})
		return err
	}
	switch m.What {
	case "nothing":
	case "date":
		date, _ := os.ReadFile(os.Getenv(dateFile))
		return errors.Join(oopsNotes.Set(ctx, "date", string(date)), ctx.Emit("dated", nil))
	case "now":
		return oopsNotes.Set(ctx, ctx.Sender().String(), time.Now().String())
	case "machine":
		return oopsNotes.Set(ctx, ctx.Sender().String(), strconv.Itoa(os.Getpid()))
	case "exit":
		os.Exit(0)
	case "fatal":
		log.Fatal("cannot happen")
	case "panic beside":
		go panic("as asked")
		select {}
	case "panic afterwards":
		time.AfterFunc(300*time.Millisecond, func() { panic("no connection\nto the mail server") })
	case "overflow":
		debug.SetMaxStack(1 << 20)
		return makeMistake(ctx, m)
	case "loop":
		for time.Now().Year() > 0 { //nolint:revive // that is the mistake
		}
	case "again":
		_, err = ctx.Schedule(ctx.Time(), laterMistake(m))
	case "credit":
		return chain.NewValue[struct{ Credits uint64 }]("user").Set(ctx, struct{ Credits uint64 }{4})
	case "load":
		_, err = ctx.Load("price")
	case "odds":
		return chain.RejectRetryable("odds_fell", "the odds are %d now", 2)
	default:
		return ctx.Emit("said", m)
	}
	return err
}

func (oops) Fetch(context.Context, json.RawMessage, string) ([]byte, error) {
	return nil, errors.New("the config has no feed")
}

func (oops) CheckResponse(chain.Reader, string, []byte) error { return nil }

func (oops) IndexSchema() []string {
	return []string{`CREATE TABLE said (what TEXT CHECK (what <> 'taboo'))`}
}

func (oops) Index(ctx context.Context, db *sql.Tx, b *chain.FinalBlock) (err error) {
	for _, tx := range b.Transactions {
		for _, e := range tx.Events {
			if m := (mistake{}); e.Type == "said" && json.Unmarshal(e.Fields, &m) == nil && err == nil {
				_, err = db.ExecContext(ctx, `INSERT INTO said VALUES ($1)`, m.What)
			}
		}
	}
	return err
}
