package apptest

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// A replay passes with the code of the chain, and names what other code does differently.
func TestReplay(t *testing.T) {
	var replay *api.Replay
	synctest.Test(t, func(t *testing.T) {
		c := NewCluster(t, 1, newTally("tally-1", 1), Options{
			Virtual: true, Balances: Balances{"ann": {"native": 100}, "bob": {"native": 1}},
			Node: func(cfg *node.Config) { cfg.State.CheckpointBlocks = 4 },
		})
		var receipts []api.Receipt
		for range 10 {
			receipts = append(receipts, c.Send("ann", payment{Amount: chain.NewAmount(1)}))
		}
		var err error
		for _, r := range receipts { // from block 0, and from stored states
			if replay, err = c.Client().Replay(t.Context(), r.Hash); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := c.Client().Replay(t.Context(), replay.Block.Hash); !client.IsCode(err, api.CodeNotFound) {
			t.Errorf("an unknown transaction: %v", err)
		}
	})
	file := filepath.Join(t.TempDir(), "replay.json")
	text, err := json.Marshal(replay)
	if err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	Replay(t, file, newTally("tally-2", 2), newTally("tally-1", 1)).Execute(replay.Effects...)

	with := func(execute func(ctx *chain.Context, _ payment) error) tally {
		return tally{version: "tally-1", Handlers: chain.Handlers{chain.On("pay", execute)}}
	}
	for want, app := range map[string]chain.App{
		`got  * the key "n" is "11"`: newTally("tally-1", 2),
		"no code":                    newTally("tally-2", 1),
		"rejected now":               with(func(*chain.Context, payment) error { panic("as asked") }),
		"has not read on the chain": with(func(ctx *chain.Context, _ payment) error {
			_, err := ctx.Balance(Account("bob"), "native")
			return err
		}),
	} {
		f := &failing{T: t}
		func() {
			defer func() { _ = recover() }()
			Replay(f, file, app).Execute(replay.Effects...)
		}()
		if !strings.Contains(f.text, want) {
			t.Errorf("the test fails with %q, want %q", f.text, want)
		}
	}
}
