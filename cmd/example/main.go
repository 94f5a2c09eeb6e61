// Command shop is an example of an application on baton: a market. README.md walks through it.
package main

import (
	"github.com/baton-ha/baton/cmd/cli"
	"github.com/baton-ha/baton/cmd/example/shop"
)

func main() { cli.Main("shop", shop.New()) }
