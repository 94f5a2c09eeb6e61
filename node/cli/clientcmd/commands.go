// Package clientcmd implements the commands for the users and developers of an application: tx, account, query, proof,
// client and upgrade. The subcommands of tx and their flags are derived from the application's message types.
//
// A module that adds a tx subcommand uses [TxFlags], so that its command signs, resends and reports a transaction in
// the same way as the built-in commands.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package clientcmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
)

// AddCommands adds this package's commands to root.
func AddCommands(root *cobra.Command, p *cmdutil.Program) {
	cmdutil.AddToGroup(root, cmdutil.GroupGettingStarted, newTxCmd(p), newAccountCmd(p), newQueryCmd(p))
	cmdutil.AddToGroup(root, cmdutil.GroupApplications,
		newUpgradeCmd(p),
		cmdutil.Group("client", "Generate clients for the application", newClientTypeScriptCmd(p)),
		cmdutil.Group("proof", "Verify state proofs", newProofVerifyCmd(p)),
	)
}
