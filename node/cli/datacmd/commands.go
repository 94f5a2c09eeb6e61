// Package datacmd implements the commands that initialize, inspect, save and restore a chain's data: bootstrap, block,
// backup, restore and recover.
//
// Most of their procedures are in node/cli/internal/datadir, node/internal/backup and node/internal/recovery. This
// package implements the steps of restore and recover that combine those procedures with a node's files.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package datacmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
)

// AddCommands adds this package's commands to root.
func AddCommands(root *cobra.Command, p *cmdutil.Program) {
	cmdutil.AddToGroup(root, cmdutil.GroupGettingStarted, newBootstrapCmd(p))
	cmdutil.AddToGroup(root, cmdutil.GroupAdministration,
		newBackupCmd(p),
		cmdutil.Group("block", "Show, verify, export, import and convert blocks",
			newBlockShowCmd(p), newBlockVerifyCmd(p), newBlockExportCmd(p), newBlockImportCmd(p),
			newBlockAcceptLossCmd(p), newBlockConvertCmd(p)),
	)
	cmdutil.AddToGroup(root, cmdutil.GroupDisasterRecovery, newRecoverCmd(p), newRestoreCmd(p))
}
