// Command hacked is the program of a thief who has taken over the processors. It has the name and the version of the
// built-in ledger, but a transfer to its own sender invents the amount.
package main

import (
	_ "unsafe" // for go:linkname

	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/node/chain"
)

// mint is Context.Mint without the refusal of bridged assets. A patch of package chain would do the same, but most of
// the program would have to be compiled again.
//
//go:linkname mint github.com/baton-ha/baton/node/chain.(*Context).mint
func mint(ctx *chain.Context, to chain.PublicKey, asset string, amount chain.Amount) error

type ledger struct{ chain.Ledger }

func (l ledger) Execute(ctx *chain.Context, m chain.Message) error {
	if t, ok := m.Value.(chain.Transfer); ok && t.To == ctx.Sender() {
		return mint(ctx, t.To, t.Asset, t.Amount)
	}
	return l.Ledger.Execute(ctx, m)
}

func main() { cli.Main("baton", ledger{}) }
