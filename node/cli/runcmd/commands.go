// Package runcmd implements `baton run`, the node process.
//
// Unlike the other commands, run does more than call a procedure and print its result. It starts the supervisor (see
// node/cli/internal/supervise), which runs the same command again as its worker. The worker sets up logging, signal
// handling and the garbage collector, starts the node and its modules, and reports to the supervisor until the node
// stops.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package runcmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
)

// AddCommands adds this package's commands to root.
func AddCommands(root *cobra.Command, p *cmdutil.Program) {
	cmdutil.AddToGroup(root, cmdutil.GroupGettingStarted, newRunCmd(p))
}
