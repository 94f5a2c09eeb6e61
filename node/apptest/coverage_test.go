package apptest

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

// ledgerCode is the only code that the batch ledger accepts. Random messages never contain it.
const ledgerCode = 700

type batchItem struct {
	ID   uint64 `json:"id"`
	Code uint16 `json:"code"`
}

type createAccounts struct {
	Accounts []batchItem `json:"accounts"`
}

// newBatchLedger returns an application that reports each failed item of a batch in an event, and therefore accepts
// every transaction. Only Genesis and the migration to version 2 write its settings, and nothing writes its transfers.
func newBatchLedger(version string) chain.App {
	settings := chain.NewValue[string]("settings")
	accounts, transfers := chain.NewMap[uint64, uint16]("accounts"), chain.NewMap[uint64, uint64]("transfers")
	create := func(ctx *chain.Context, item batchItem) error {
		_, err := ctx.Schedule(ctx.Time(), item)
		if err = errors.Join(err, accounts.Set(ctx, item.ID, item.Code), ctx.Emit("created", item)); err != nil {
			return err
		}
		if item.Code != ledgerCode {
			return chain.Reject("bad_code", "unknown code")
		}
		return nil
	}
	app := chain.App{
		Name: "ledger", Version: version,
		Handlers: chain.Handlers{
			chain.Uses(settings, accounts, transfers), chain.Transfers(),
			chain.On("create_accounts", func(ctx *chain.Context, m createAccounts) (err error) {
				for _, item := range m.Accounts {
					if ctx.Try(func() error { return create(ctx, item) }) != nil {
						err = errors.Join(err, ctx.Emit("failed", item))
					}
				}
				return err
			}),
			chain.OnTime("review", func(*chain.Context, batchItem) error { return nil }),
		},
		Events:  []chain.EventType{chain.Emits[batchItem]("created"), chain.Emits[batchItem]("failed")},
		Genesis: func(ctx *chain.Context, _ *chain.Genesis) error { return settings.Set(ctx, version) },
	}
	if version == "2" {
		app.Handlers = append(app.Handlers, chain.OnTime("expire", func(*chain.Context, struct{}) error { return nil }),
			chain.OnMigrate("1", func(ctx *chain.Context) error { return settings.Set(ctx, version) }))
	}
	return app
}

func TestSimulateFailsOnWhatItNeverReached(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	valid := func(chain.Reader, *rand.Rand) (string, any) {
		return "ann", createAccounts{[]batchItem{{1, ledgerCode}, {2, 0}}}
	}
	const advice = `Unreached: apptest.Unreached{Maps: []string{"settings", "transfers"}, Scheduled: []string{"expire"}},`
	for name, c := range map[string]struct {
		next      func(chain.Reader, *rand.Rand) (string, any)
		unreached Unreached
		steps     string
		want      []string // parts of the report; none if the simulation passes
	}{
		"random messages": {want: []string{
			"maps that no message wrote: accounts, settings, transfers\n",
			"scheduled messages that never ran successfully: expire, review\n",
			"declared events that were never emitted: created\n", `Events: []string{"created"}},`,
		}},
		"some gaps are expected": {
			next: valid, unreached: Unreached{Maps: []string{"settings"}},
			want: []string{"maps that no message wrote: transfers\n", advice},
		},
		"the advice is followed": {
			next: valid, unreached: Unreached{Maps: []string{"settings", "transfers"}, Scheduled: []string{"expire"}},
		},
		"replayed steps": {steps: "1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(envSteps, c.steps)
			report := newSimulator(t, newBatchLedger("1"), func(chain.Reader) error { return nil }, Simulation{
				Runs: 1, Sends: 20, Next: c.next, Unreached: c.unreached, Upgrades: []chain.App{newBatchLedger("2")},
			}).runAll()
			if c.want == nil && report != "" {
				t.Errorf("the simulation failed: %s", report)
			}
			for _, part := range c.want {
				if !strings.Contains(report, part) {
					t.Errorf("the report lacks %q:\n%s", part, report)
				}
			}
		})
	}
}
