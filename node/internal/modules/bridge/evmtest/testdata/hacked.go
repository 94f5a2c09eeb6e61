// Command hacked is the binary that an attacker installs on compromised processors in the tests. It reports the same
// name and version as the built-in ledger, but a transfer to the sender's own account takes the amount from the test
// user instead. The total supply does not change, so only a node that executes the block notices the theft.
package main

import (
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
	"github.com/baton-ha/baton/node/internal/modules/bridge/devchain"
	_ "github.com/baton-ha/baton/node/modules/bridge"
)

type ledger struct{ chain.Ledger }

func (l ledger) Execute(ctx *chain.Context, m chain.Message) error {
	if t, ok := m.Value.(chain.Transfer); ok && t.To == ctx.Sender() {
		return ctx.Transfer(chain.EVMAccount(devchain.Key(1).Address()), t.To, t.Asset, t.Amount)
	}
	return l.Ledger.Execute(ctx, m)
}

func main() { cli.Main("baton", ledger{}) }
