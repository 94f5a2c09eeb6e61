package runcmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/internal/cli/command/cmdutil"
)

// AddCommands adds this package's commands to root.
func AddCommands(root *cobra.Command, p *cmdutil.Program) {
	cmdutil.AddToGroup(root, cmdutil.GroupGettingStarted, newRunCmd(p))
}
