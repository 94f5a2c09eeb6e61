// Command hacked is the binary that an attacker installs on compromised processors in the tests. It reports the same
// name and version as the built-in ledger, but a transfer to the sender's own account takes the amount from the test
// user instead. The total supply does not change, so only a node that executes the block notices the theft.
package main

import (
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
	_ "github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

func transfer(ctx *chain.Context, t chain.Transfer) error {
	from := ctx.Sender()
	if t.To == from {
		from = chain.EVMAccount(devchain.Key(1).Address())
	}
	return ctx.Transfer(from, t.To, t.Asset, t.Amount)
}

func main() {
	app := chain.Ledger()
	app.Handlers = chain.Handlers{chain.On("transfer", transfer)}
	cli.Main("baton", app)
}
