// Command next is the program of the second version of the market. It has the code of both versions, so a chain can
// switch to the new one while it runs.
package main

import (
	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/cmd/example/shop"
)

func main() { cli.Main("shop", shop.V2(), shop.New()) }
