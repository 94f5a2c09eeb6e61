package cmdutil

import (
	"cmp"

	"github.com/spf13/cobra"
)

// Headings under which the help lists commands, for use in [cobra.Command.GroupID]. Every command in the first two
// groups must have an example.
const (
	GroupGettingStarted   = "Getting started"
	GroupAdministration   = "Administration"
	GroupTroubleshooting  = "Troubleshooting"
	GroupDisasterRecovery = "Disaster recovery"
	GroupApplications     = "Applications"
	GroupModules          = "Modules"
)

// AddToGroup adds commands to root under the given help group, unless they set their own GroupID. A command replaces
// any existing command of the same name, and inherits that command's group.
func AddToGroup(root *cobra.Command, group string, cmds ...*cobra.Command) {
	for _, cmd := range cmds {
		for _, old := range root.Commands() {
			if old.Name() == cmd.Name() {
				cmd.GroupID = cmp.Or(cmd.GroupID, old.GroupID)
				root.RemoveCommand(old)
			}
		}
		cmd.GroupID = cmp.Or(cmd.GroupID, group)
		root.AddCommand(cmd)
	}
}
