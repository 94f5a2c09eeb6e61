package apptest

import (
	"encoding/json"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// payOne is the JSON of a payment of 1 to the tally.
var payOne = json.RawMessage(`{"type":"pay","amount":"1"}`)

func TestSendWithKey(t *testing.T) {
	c := New(t, newTally("tally-1", 1), Options{Balances: Balances{"ann": {"native": 10}}})
	_, err := c.SendWithKey("ann", "order", payment{Amount: chain.NewAmount(11)})
	if e, ok := errors.AsType[*api.Error](err); !ok || e.AppCode != "insufficient_funds" {
		t.Errorf("the overdraft got %v", err)
	}
	paid, err := c.SendWithKey("ann", "order", payment{Amount: chain.NewAmount(3)})
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.SendWithKey("ann", "order", payment{Amount: chain.NewAmount(3)})
	if e, ok := errors.AsType[*api.Error](err); !ok || e.Code != api.CodeKeyUsed || e.Record.Hash != paid.Hash {
		t.Errorf("the retry got %v", err)
	}
	if got := c.Balance("ann", "native"); got != "7" {
		t.Errorf("ann has %s, want 7", got)
	}
}

// A retry gets the record even if an upgrade has removed its message type, whether or not the binary still contains the
// old version.
func TestUsedKeyAfterItsMessageTypeIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := newTally("tally-1", 1), newTally("tally-2", 1)
		two.Handlers = chain.Handlers{chain.Transfers()}
		c := NewCluster(t, 1, one, Options{
			Balances: Balances{"ann": {"native": 10}}, Virtual: true,
			Node: func(cfg *processor.Config) { cfg.Apps = []chain.App{two, one} },
		})
		paid, err := c.Sender("ann").SendOnce(t.Context(), "order", payOne)
		if err != nil {
			t.Fatal(err)
		}
		c.Propose("tally-2")
		c.AwaitVersion("tally-2")
		retry, err := client.Draft{
			Chain: chainOf(c), Nonce: 1, IdempotencyKey: "order", Messages: []json.RawMessage{payOne},
		}.Sign(Key("ann"))
		if err != nil {
			t.Fatal(err)
		}
		for _, installed := range [][]chain.App{{two, one}, {two}} {
			c.Stop(0)
			c.Install(0, installed...)
			c.Start(0)
			_, err := c.Client().Submit(t.Context(), retry)
			if e, ok := errors.AsType[*api.Error](err); !ok || e.Code != api.CodeKeyUsed || *e.Record != paid.KeyRecord {
				t.Errorf("with %d versions, the retry got %v", len(installed), err)
			}
		}
	})
}

// A rehearsal lists a keyed transaction that the new version rejects, but does not also report its missing record.
func TestRehearsalIgnoresKeyRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one := newTally("tally-1", 1)
		c := NewCluster(t, 1, one, Options{
			Balances: Balances{"ann": {"native": 10}}, Virtual: true,
			Node: func(cfg *processor.Config) { cfg.Apps = []chain.App{closed("small"), one} },
		})
		if _, err := c.Sender("ann").SendOnce(t.Context(), "order", []byte(`{"type":"pay","amount":"2"}`)); err != nil {
			t.Fatal(err)
		}
		r, err := c.nodes[0].Upgrades.RehearseUpgrade(t.Context(),
			adminapi.RehearsalRequest{Version: "small", Blocks: 100, Force: true})
		if err != nil || r.RejectedCount != 1 || r.Prefixes["idempotency keys"] != 0 {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

// Simulate fails if the application accepts no transactions, so it must reach a handler that requires a key.
func TestSimulateSendsKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	app := newTally("tally-1", 1)
	app.Handlers = chain.Handlers{chain.On("order", func(ctx *chain.Context, _ struct{}) error {
		if ctx.IdempotencyKey() == "" {
			return chain.Reject("key_required", "give each order an idempotency key")
		}
		return nil
	})}
	Simulate(t, app, func(chain.Reader) error { return nil })
}
