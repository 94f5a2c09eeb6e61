// Command shop is an example baton application that implements a market. README.md walks through it.
package main

import (
	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/cli"
	"github.com/baton-ha/baton/node/cli/custom"
	"github.com/baton-ha/baton/node/modules/demo"
)

// main adds the demo command to the standard modules. Your own binary needs only cli.Main("shop", shop.New()).
func main() { custom.Main("shop", append(cli.Modules(), demo.Module{}), shop.New()) }
