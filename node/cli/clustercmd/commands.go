// Package clustercmd implements the commands that inspect and operate a running cluster: status, check, history,
// doctor, debug, member, leader, pause, resume, message, reload and reinit.
//
// Their procedures are in node/cli/internal/operator and node/cli/internal/doctor. Commands that change the cluster use
// the admin socket of a local node, so they must run on one of the cluster's machines.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/cli/cmdutil"
)

// AddCommands adds this package's commands to root.
func AddCommands(root *cobra.Command, p *cmdutil.Program) {
	cmdutil.AddToGroup(root, cmdutil.GroupAdministration,
		newStatusCmd(p), newHistoryCmd(p), newCheckCmd(p), newPauseCmd(p), newResumeCmd(p), newReloadCmd(p),
		cmdutil.Group("leader", "Transfer leadership", newLeaderTransferCmd(p)),
		cmdutil.Group("member", "List or change the members of the cluster",
			newMemberListCmd(p), withSync(p, newMemberAddCmd(p)), withSync(p, newMemberReplaceCmd(p)),
			withSync(p, newMemberMoveCmd(p)), withSync(p, newMemberRemoveCmd(p)),
			withSync(p, newMemberPromoteCmd(p)), withSync(p, newMemberLeaveCmd(p)), newMemberSyncCmd(p)),
	)
	cmdutil.AddToGroup(root, cmdutil.GroupTroubleshooting,
		newDoctorCmd(p), newReinitCmd(p),
		cmdutil.Group("message", "Disable or re-enable message types",
			newMessageDisableCmd(p), newMessageEnableCmd(p)),
		cmdutil.Group("debug", "Debug a running node", newDebugPprofCmd(p)),
	)
}
