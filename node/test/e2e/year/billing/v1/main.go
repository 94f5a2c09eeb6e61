// Command v1 is the binary with the first version of the billing application.
package main

import (
	"github.com/baton-ha/baton/node/cli"
	_ "github.com/baton-ha/baton/node/modules/index"
	"github.com/baton-ha/baton/node/test/e2e/year/billing"
)

func main() { cli.Main("billing", billing.V1()) }
