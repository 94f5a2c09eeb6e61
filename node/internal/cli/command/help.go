package command

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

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

// addToGroup adds commands to root under the given help group, unless they set their own GroupID. A command replaces
// any existing command of the same name, and inherits that command's group.
func addToGroup(root *cobra.Command, group string, cmds ...*cobra.Command) {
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

// setUpHelp adds cobra's help and completion commands, and a heading for each non-empty group. Call it after
// setting root's output.
func setUpHelp(root *cobra.Command) {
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
		// An application's package installs the binary as baton too, and a completion script applies to only one name.
		if cmd.Name() == "completion" && filepath.Base(os.Args[0]) == "baton" {
			cmd.PersistentPreRun = func(*cobra.Command, []string) { root.Use = "baton" }
		}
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
