package apptest

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// closed returns a version of tally that rejects every payment whose amount is not 1.
func closed(version string) chain.App {
	t := newTally(version, 1)
	t.Handlers = chain.Handlers{chain.On("pay", func(_ *chain.Context, m payment) error {
		if m.Amount.String() != "1" {
			return errTooMuch
		}
		return nil
	})}
	return t
}

type textError string

func (e textError) Error() string { return string(e) }

const errTooMuch = textError("too much")

// A rehearsal shows how another version would have executed the latest blocks, without changing anything.
func TestRehearse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two, small, unstable := newTally("tally-1", 1), newTally("tally-2", 2), closed("small"),
			newTally("unstable", 1)
		var calls atomic.Int64
		unstable.Handlers = chain.Handlers{chain.On("pay", func(ctx *chain.Context, _ payment) error {
			return ctx.Set([]byte("n"), []byte{byte(calls.Add(1))})
		})}
		c := NewCluster(t, 1, one, Options{
			Balances: Balances{"ann": {"native": 10}}, Virtual: true, Node: func(cfg *processor.Config) {
				cfg.Apps = []chain.App{two, small, unstable, one}
			},
		})
		c.Send("ann", payment{Amount: chain.NewAmount(1)})
		c.Send("ann", payment{Amount: chain.NewAmount(2)})
		c.Send("ann", payment{Amount: chain.NewAmount(1)})
		rehearse := func(version string) adminapi.Rehearsal {
			t.Helper()
			r, err := c.nodes[0].Upgrades.RehearseUpgrade(t.Context(),
				adminapi.RehearsalRequest{Version: version, Blocks: 100, Force: true})
			if err != nil {
				t.Fatal(err)
			}
			return r
		}

		before := c.nodes[0].State().Root()
		r := rehearse("tally-2")
		if r.From != 1 || r.To != 3 || r.Transactions != 3 || r.RejectedCount != 0 || !r.Deterministic {
			t.Errorf("%+v", r)
		}
		// The new version counts each payment twice, and its migration records that there were no earlier payments.
		if r.DifferenceCount != 2 || r.Prefixes["tally"] != 2 ||
			!hasDifference(r, "tally", `"n"`, adminapi.FieldDifference{Current: `"3"`, New: `"6"`}) {
			t.Errorf("differences %+v", r.Differences)
		}
		r = rehearse("small")
		if r.RejectedCount != 1 || r.Rejected[0].Height != 2 || !strings.Contains(r.Rejected[0].Reason, "too much") ||
			!r.Deterministic {
			t.Errorf("%+v", r)
		}
		if r = rehearse("unstable"); r.Deterministic {
			t.Errorf("%+v", r)
		}
		for version, want := range map[string]string{
			"tally-1": "the chain is already running version tally-1",
			"tally-9": "this node's binary contains",
		} {
			_, err := c.nodes[0].Upgrades.RehearseUpgrade(t.Context(),
				adminapi.RehearsalRequest{Version: version, Blocks: 100, Force: true})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v", version, err)
			}
		}
		if _, err := c.nodes[0].Upgrades.RehearseUpgrade(t.Context(),
			adminapi.RehearsalRequest{Version: "tally-2", Blocks: 100}); err == nil {
			t.Error("a rehearsal on the leader without force")
		}
		if c.nodes[0].State().Root() != before {
			t.Error("the state has changed")
		}
	})
}
