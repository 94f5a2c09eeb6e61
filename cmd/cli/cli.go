// Package cli is the command line of a program that runs a node of a cluster, creates new clusters and manages running
// ones. The program needs one line:
//
//	func main() { cli.Main("shop", shop.New()) }
//
// It is named shop in all help texts and errors, its environment variables start with SHOP_, and its service uses
// /etc/shop and /var/lib/shop. shop.New() is a [chain.App]. If it has a method Messages, as with [chain.Handlers], each
// message type has a command. If it is a [Commander], it has commands of its own.
//
// That program has the modules bridge, index and s3. A program that lists its modules links no library of the
// others:
//
//	func main() { command.Main("shop", []command.Module{index.Module{}}, shop.New()) }
//
// Package command has the commands of every program. The packages bridge, index, s3 and demo beside it have a module
// each.
package cli

import (
	"github.com/baton-ha/baton/cmd/cli/bridge"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/index"
	"github.com/baton-ha/baton/cmd/cli/s3"
	"github.com/baton-ha/baton/node/chain"
)

// Commander is implemented by an application that has commands of its own, see [command.Commander].
type Commander = command.Commander

// Main runs the command line of this process and exits. name is the name of the program. versions are the code versions
// of its application, newest first.
func Main(name string, versions ...chain.App) { command.Main(name, Modules(), versions...) }

// Modules returns the modules of [Main]. The demo is not among them: it would link a load generator into the program.
func Modules() []command.Module {
	return []command.Module{bridge.Module{}, index.Module{}, s3.Module{}}
}
