// Package custom builds a node binary with a chosen set of modules. Unlike package cli, it links no module by itself:
//
//	func main() { custom.Main("shop", []custom.Module{index.Module{}}, shop.New()) }
package custom

import (
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cli/command"
)

// Module is an optional feature of a binary. The packages in node/modules provide one each.
type Module = interface{ Name() string }

// Main runs the command given in os.Args and exits the process. name is the name of the binary, and versions lists the
// code versions of the application, latest first. Only the given modules are available.
func Main(name string, modules []Module, versions ...chain.App) {
	command.Main(name, modules, versions...)
}
