// Command v1 is the binary with the first version of the billing application.
package main

import (
	"github.com/baton-ha/baton/node/cli"
	"github.com/baton-ha/baton/node/internal/sim/year/billing"
	_ "github.com/baton-ha/baton/node/modules/index"
)

func main() { cli.Main("billing", billing.V1()) }
