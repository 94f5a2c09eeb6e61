package cli

import (
	"context"
	"encoding/json"
	"log"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
)

// These values of asBaton select the release that a node runs.
const (
	goodRelease     = "1"
	crashingRelease = "crashes as the leader"
	lenientRelease  = "accepts an overdraft"
)

// fatalWorker terminates the process. Like every Worker, it runs only on the leader.
type fatalWorker struct{}

func (fatalWorker) Work(context.Context, json.RawMessage, func(context.Context, ...any) (api.Receipt, error)) error {
	log.Fatal("FEED_URL is not set")
	return nil
}

func newCrashingRelease(modules []cmdutil.Module) *rootcmd.CLI {
	app := chain.Ledger()
	app.Worker = fatalWorker{}
	program := rootcmd.New("baton", modules, app)
	program.Release = "bad"
	return program
}

// newLenientRelease returns a release that agrees with the ledger, except that it accepts a transfer that fails.
func newLenientRelease(modules []cmdutil.Module) *rootcmd.CLI {
	app := chain.Ledger()
	app.Handlers[0] = chain.On("transfer", func(ctx *chain.Context, t chain.Transfer) error {
		_ = ctx.Transfer(ctx.Sender(), t.To, t.Asset, t.Amount) // that is the mistake
		return nil
	})
	program := rootcmd.New("baton", modules, app)
	program.Release = "lenient"
	return program
}
