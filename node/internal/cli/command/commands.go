package command

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/internal/cli/flagset"
)

// addSetupCommands adds this package's commands to root.
func addSetupCommands(root *cobra.Command, p *Program) {
	addToGroup(root, GroupGettingStarted,
		newInitCmd(p), newDevCmd(p),
		flagset.Group("key", "Generate, encrypt and rotate keys",
			newKeyNewCmd(p), newKeyShowCmd(p), newKeyEncryptCmd(p), newKeyDecryptCmd(p), newKeyRotateCmd(p),
			newKeyGrantCmd(p), newKeyExportCmd(p), newKeyBackupCmd(p)),
	)
	addToGroup(root, GroupAdministration,
		flagset.Group("config", "Check, read and change a config file",
			newConfigCheckCmd(p), newConfigGetCmd(p), newConfigSetCmd(p)),
		flagset.Group("token", "Create tokens for the API", newTokenIssueCmd()),
	)
}

// addRunCommands adds this package's commands to root.
func addRunCommands(root *cobra.Command, p *Program) {
	addToGroup(root, GroupGettingStarted, newRunCmd(p))
}

// addClientCommands adds this package's commands to root.
func addClientCommands(root *cobra.Command, p *Program) {
	addToGroup(root, GroupGettingStarted, newTxCmd(p), newAccountCmd(p), newQueryCmd(p))
	addToGroup(root, GroupApplications,
		newUpgradeCmd(p),
		flagset.Group("client", "Generate clients for the application", newClientTypeScriptCmd(p)),
		flagset.Group("proof", "Verify state proofs", newProofVerifyCmd(p)),
	)
}

// addClusterCommands adds this package's commands to root.
func addClusterCommands(root *cobra.Command, p *Program) {
	addToGroup(root, GroupAdministration,
		newStatusCmd(p), newHistoryCmd(p), newCheckCmd(p), newPauseCmd(p), newResumeCmd(p), newReloadCmd(p),
		flagset.Group("leader", "Transfer leadership", newLeaderTransferCmd(p)),
		flagset.Group("member", "List or change the members of the cluster",
			newMemberListCmd(p), withSync(p, newMemberAddCmd(p)), withSync(p, newMemberReplaceCmd(p)),
			withSync(p, newMemberMoveCmd(p)), withSync(p, newMemberRemoveCmd(p)),
			withSync(p, newMemberPromoteCmd(p)), withSync(p, newMemberLeaveCmd(p)), newMemberSyncCmd(p)),
	)
	addToGroup(root, GroupTroubleshooting,
		newDoctorCmd(p), newReinitCmd(p),
		flagset.Group("message", "Disable or re-enable message types",
			newMessageDisableCmd(p), newMessageEnableCmd(p)),
		flagset.Group("debug", "Debug a running node", newDebugPprofCmd(p)),
	)
}

// addDataCommands adds this package's commands to root.
func addDataCommands(root *cobra.Command, p *Program) {
	addToGroup(root, GroupGettingStarted, newBootstrapCmd(p))
	addToGroup(root, GroupAdministration,
		newBackupCmd(p),
		flagset.Group("block", "Show, verify, export and import blocks",
			newBlockShowCmd(p), newBlockVerifyCmd(p), newBlockExportCmd(p), newBlockImportCmd(p),
			newBlockAcceptLossCmd(p)),
	)
	addToGroup(root, GroupDisasterRecovery, newRecoverCmd(p), newRestoreCmd(p))
}
