// Command otherresults is a release of the built-in ledger that computes different results under the same version name.
// The lab rolls it out, and then rolls it back.
package main

import (
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

func main() {
	app := chain.Ledger()
	app.Handlers = append(app.Handlers, chain.OnAdmit(func(ctx *chain.Context, _ chain.TxInfo) error {
		return ctx.Emit("admitted", nil)
	}))
	cli.Main("baton", app)
}
