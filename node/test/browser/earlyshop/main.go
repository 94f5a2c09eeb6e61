// Command earlyshop is the example shop, on a chain that begins with a version without transfers. The payments test
// uses it to deploy its services before the upgrade that they need.
package main

import (
	"os"

	"github.com/baton-ha/baton/cmd/example/shop"
	"github.com/baton-ha/baton/node/cli"
)

func main() {
	first := shop.New()
	first.Version = "shop-0"
	first.Handlers = first.Handlers[:len(first.Handlers)-1] // the shop registers transfers last
	if len(os.Args) > 1 && os.Args[1] == "init" {
		cli.Main("shop", first)
	} else {
		cli.Main("shop", shop.New(), first)
	}
}
