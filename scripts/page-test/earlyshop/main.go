// Command earlyshop is the example shop, on a chain that begins with a version without transfers. The payments test
// uses it to deploy its services before the upgrade that they need.
package main

import (
	"os"

	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/cli"
)

type withoutTransfers struct{ shop.App }

func (withoutTransfers) CodeVersion() string { return "shop-0" }

func main() {
	first := withoutTransfers{shop.New()}
	first.Handlers = first.Handlers[:len(first.Handlers)-1] // the shop registers transfers last
	if len(os.Args) > 1 && os.Args[1] == "init" {
		cli.Main("shop", first)
	} else {
		cli.Main("shop", shop.New(), first)
	}
}
