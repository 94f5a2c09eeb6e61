// Command hacked is the program of a thief who has taken over the processors. It has the name and the version of the
// built-in ledger, but a transfer to its own sender takes the amount from the user of the tests. So the supply stays
// the same, and only a node that executes the block notices the theft.
package main

import (
	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
)

type ledger struct{ chain.Ledger }

func (l ledger) Execute(ctx *chain.Context, m chain.Message) error {
	if t, ok := m.Value.(chain.Transfer); ok && t.To == ctx.Sender() {
		return ctx.Transfer(chain.EVMAccount(devchain.Key(1).Address()), t.To, t.Asset, t.Amount)
	}
	return l.Ledger.Execute(ctx, m)
}

func main() { cli.Main("baton", ledger{}) }
