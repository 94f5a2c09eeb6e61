// Command shop is an example of an application on baton: a market. README.md walks through it.
package main

import (
	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/demo"
	"github.com/baton-ha/baton/cmd/example/shop"
)

// main adds the command demo to the usual modules. Your own program needs only cli.Main("shop", shop.New()).
func main() { command.Main("shop", append(cli.Modules(), demo.Module{}), shop.New()) }
