package command

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// The groups of the help, for [cobra.Command.GroupID]. The commands of the first two have an example.
const (
	GroupGettingStarted   = "Getting started"
	GroupAdministration   = "Administration"
	GroupTroubleshooting  = "Troubleshooting"
	GroupDisasterRecovery = "Disaster recovery"
	GroupApplications     = "Applications"
	GroupModules          = "Modules"
)

// addTo adds commands to a group of the help, unless they name another one. A command replaces an earlier one of the
// same name, and inherits its group.
func addTo(root *cobra.Command, group string, cmds ...*cobra.Command) {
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

// completeHelp adds the commands of cobra, and a heading for each group with a command. The output of root must be set.
func completeHelp(root *cobra.Command) {
	root.SetHelpCommandGroupID(GroupGettingStarted)
	root.SetCompletionCommandGroupID(GroupGettingStarted)
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	examples := map[string]string{
		"help":       "  baton help member add",
		"completion": "  baton completion bash > baton.bash",
	}
	var used []string
	for _, cmd := range root.Commands() {
		cmd.Example = cmp.Or(cmd.Example, strings.ReplaceAll(examples[cmd.Name()], "baton", root.Name()))
		used = append(used, cmd.GroupID)
	}
	ours := []string{
		GroupGettingStarted, GroupAdministration, GroupTroubleshooting, GroupDisasterRecovery, GroupApplications,
		GroupModules,
	}
	for _, id := range slices.Concat(ours, used) {
		if id != "" && slices.Contains(used, id) && !root.ContainsGroup(id) {
			root.AddGroup(&cobra.Group{ID: id, Title: id + ":"})
		}
	}
}
