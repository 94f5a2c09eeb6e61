// Command faultyledger is a release of the built-in ledger whose migration creates money. The lab upgrades a chain to
// it, and then rolls the upgrade back.
package main

import (
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

type faulty struct{ chain.Handlers }

func (faulty) Name() string                                 { return chain.Ledger{}.Name() }
func (faulty) CodeVersion() string                          { return "faulty" }
func (faulty) Genesis(*chain.Context, *chain.Genesis) error { return nil }

func migrate(ctx *chain.Context) error {
	payee := chain.PublicKey{31: 1} // see scripts/lab/testdata/payer.sh
	return ctx.Mint(payee, "windfall", chain.NewAmount(1000))
}

func main() {
	handlers := chain.Handlers{chain.Transfers(), chain.OnMigrate(chain.LedgerVersion, migrate)}
	cli.Main("baton", faulty{handlers}, chain.Ledger{})
}
