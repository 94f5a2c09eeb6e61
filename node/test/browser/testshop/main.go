// Command testshop is the example shop with the modules that the client tests need.
package main

import (
	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/cli"
	_ "github.com/baton-ha/baton/node/modules/bridge" // adds its messages and paths to the OpenAPI document
	_ "github.com/baton-ha/baton/node/modules/index"
)

func main() { cli.Main("shop", shop.New()) }
