// Command nostart is a release of the built-in ledger that passes every check, but whose node cannot start. The lab
// rolls it out, and then rolls it back.
package main

import (
	"log"
	"os"
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

func main() {
	if slices.Contains(os.Args, "run") {
		log.Fatal("FEED_URL is not set")
	}
	cli.Main("baton", chain.Ledger())
}
