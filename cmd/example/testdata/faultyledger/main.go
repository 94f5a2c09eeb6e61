// Command faultyledger is a release of the built-in ledger whose migration creates money. The lab upgrades a chain to
// it, and then rolls the upgrade back.
package main

import (
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

func migrate(ctx *chain.Context) error {
	payee := chain.PublicKey{31: 1} // see node/test/lab/testdata/payer.sh
	return ctx.Mint(payee, "windfall", chain.NewAmount(1000))
}

func main() {
	faulty := chain.App{
		Name: chain.Ledger().Name, Version: "faulty",
		Handlers: chain.Handlers{chain.Transfers(), chain.OnMigrate(chain.LedgerVersion, migrate)},
	}
	cli.Main("baton", faulty, chain.Ledger())
}
