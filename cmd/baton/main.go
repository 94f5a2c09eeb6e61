// Command baton runs a chain with the built-in ledger.
package main

import (
	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/demo"
	"github.com/baton-ha/baton/node/chain"
)

func main() { command.Main("baton", append(cli.Modules(), demo.Module{}), chain.Ledger{}) }
