// Package cli turns an application into a binary that runs a node, creates new clusters and manages running ones. The
// main package needs only one line:
//
//	func main() { cli.Main("shop", shop.New()) }
//
// The binary then calls itself shop in all help texts and errors. Its service, directories and environment variables
// are called baton, as in the guides. shop.New() returns a [chain.App]. If the application has a Messages
// method, which [chain.Handlers] provides, each message type gets a tx subcommand. To add other commands, implement
// [Commander].
//
// [Main] links the modules bridge, index and s3. To leave out modules and their dependencies, call custom.Main with
// the modules that you need:
//
//	func main() { custom.Main("shop", []custom.Module{index.Module{}}, shop.New()) }
//
// The packages bridge, index, s3 and demo in node/modules provide one module each.
package cli

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/custom"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/index"
	"github.com/baton-ha/baton/node/modules/s3"
)

// Commander is implemented by applications that add their own commands. A command with the same name as a built-in
// command replaces it.
type Commander interface{ Commands() []*cobra.Command }

// Main runs the command given in os.Args and exits the process. name is the name of the binary, and versions lists the
// code versions of the application, latest first.
func Main(name string, versions ...chain.App) { custom.Main(name, Modules(), versions...) }

// Modules returns the modules that [Main] links. The demo module is left out, because it would add a load generator to
// every binary.
func Modules() []custom.Module {
	return []custom.Module{bridge.Module{}, index.Module{}, s3.Module{}}
}
