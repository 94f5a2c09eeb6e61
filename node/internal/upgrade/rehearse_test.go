package upgrade

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

var counters = chain.NewMap[uint64, uint64]("counters")

// counterLedger returns a first version that starts with more counters than one block can migrate.
func counterLedger() chain.App {
	app := chain.Ledger()
	app.Handlers = chain.Handlers{chain.Transfers(), chain.Uses(counters)}
	app.Genesis = func(ctx *chain.Context, _ *chain.Genesis) (err error) {
		for key := range uint64(600) {
			err = errors.Join(err, counters.Set(ctx, key, 0))
		}
		return err
	}
	return app
}

func TestRehearsalComparesMigratedStates(t *testing.T) {
	for drift, want := range map[uint64]bool{0: true, 1: false} {
		var value atomic.Uint64
		moved := chain.MovedMap("moved", counters, func(key, _ uint64) (uint64, uint64) { return key, value.Add(drift) }, nil)
		ex, err := statemachine.New(newGenesis(),
			chain.App{Name: "ledger", Version: "next", Handlers: chain.Handlers{chain.Transfers(), chain.Uses(moved)}},
			counterLedger())
		if err != nil {
			t.Fatal(err)
		}
		_, st, err := ex.Genesis(nil)
		if err != nil {
			t.Fatal(err)
		}
		trial, err := ex.TryMigrations(t.Context(), st, "next")
		if err != nil {
			t.Fatal(err)
		}
		out := adminapi.Rehearsal{Deterministic: true}
		if err := rehearseMigrations(t.Context(), &out, *trial); err != nil || out.Deterministic != want {
			t.Errorf("drift %d: deterministic %t, %v", drift, out.Deterministic, err)
		}
	}
}
