// Command leadercrash is a release of the built-in ledger that crashes whenever it leads. The lab rolls it out, and then
// rolls it back.
package main

import (
	"context"
	"encoding/json"
	"log"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

// feed is a Worker, so it runs only on the leader.
type feed struct{}

func (feed) Work(context.Context, json.RawMessage, func(context.Context, ...any) (api.Receipt, error)) error {
	log.Fatal("FEED_URL is not set")
	return nil
}

func main() {
	app := chain.Ledger()
	app.Worker = feed{}
	cli.Main("baton", app)
}
