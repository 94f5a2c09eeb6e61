// Package setupcmd implements the commands that create a cluster's files and credentials: init, dev, key, config and
// token. Most of them work offline, on files alone. The exceptions are dev, which also runs the chain that it creates,
// and `key rotate-processor`, which asks a running node to install a new processor key.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package setupcmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
)

// AddCommands adds this package's commands to root.
func AddCommands(root *cobra.Command, p *cmdutil.Program) {
	cmdutil.AddToGroup(root, cmdutil.GroupGettingStarted,
		newInitCmd(p), newDevCmd(p),
		cmdutil.Group("key", "Generate, encrypt and rotate keys, and issue certificates",
			newKeyNewCmd(p), newKeyShowCmd(p), newKeyEncryptCmd(p), newKeyDecryptCmd(p), newKeyRotateCmd(p),
			newKeyGrantCmd(p), newKeyExportCmd(p), newKeyBackupCmd(p), newKeyCertCmd(), newKeyCACmd()),
	)
	cmdutil.AddToGroup(root, cmdutil.GroupAdministration,
		cmdutil.Group("config", "Check, read and change a config file",
			newConfigCheckCmd(p), newConfigGetCmd(p), newConfigSetCmd(p)),
		cmdutil.Group("token", "Create tokens for the API", newTokenIssueCmd()),
	)
}
