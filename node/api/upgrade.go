package api

import "github.com/baton-ha/baton/blockstore/block"

// Upgrade is the response to GET /v1/upgrade, and to GET /upgrade on the admin socket. It lists the application
// versions that the chain has run, and the pending upgrade proposal.
type Upgrade struct {
	ChainVersion string           `json:"chain_version"`
	Versions     []VersionRange   `json:"versions"`
	Proposal     *UpgradeProposal `json:"proposal"` // null if no upgrade is pending
	// Migration is set only while the current version is migrating the state over multiple blocks.
	Migration *Migration `json:"migration,omitempty"`
	// OutdatedReplicas lists the replicas, including indexers and bridge roles, that have reported within the last
	// minute and lack the proposed version. If no version is proposed, it lists the replicas that an earlier upgrade
	// has left behind. The switch does not wait for them.
	OutdatedReplicas []Replica `json:"outdated_replicas,omitempty"`
	// TooManyReplicas is true if OutdatedReplicas may be incomplete, because a processor has had to drop reports.
	TooManyReplicas bool `json:"too_many_replicas,omitempty"`
}

// Replica is the latest report from a replica about its binary. Anyone who can reach sync.listen with the monitor scope
// can send such a report.
type Replica struct {
	ID   string `json:"id"`
	Addr string `json:"addr"` // IP address
	// Via is the IP address of the replica that relayed the report, or empty if the report was sent directly.
	Via string `json:"via,omitempty"`
	// CodeVersions lists the latest application versions that the replica's binary contains.
	CodeVersions []string `json:"code_versions"`
	// ReportAgeMs is how many milliseconds ago the replica sent the report.
	ReportAgeMs int64 `json:"report_age_ms"`
}

// Migration reports the progress of a migration of the application's state.
type Migration struct {
	// Names lists the running migration, followed by the migrations queued after it.
	Names []string `json:"names"`
	// Entries is the number of state entries that the running migration has changed so far.
	Entries uint64 `json:"entries"`
	// Problem is the reason why the migration's last step was postponed, if it was.
	Problem string `json:"problem,omitempty"`
}

// VersionRange is the range of blocks that were executed by one application version. To is 0 for the current version.
type VersionRange struct {
	Version string       `json:"version"`
	From    block.Height `json:"from"`
	To      block.Height `json:"to"`
}

// UpgradeProposal is a pending proposal to switch the chain to another application version.
type UpgradeProposal struct {
	Version    string       `json:"version"`
	ProposedAt block.Height `json:"proposed_at"`
	Phase      UpgradePhase `json:"phase"`
	// Force is true if the chain switches as soon as a majority of the voters is ready.
	Force     bool          `json:"force,omitempty"`
	Listeners Confirmations `json:"listeners"`
	Approvers Confirmations `json:"approvers"`
	// Ready lists the members that can execute the proposed version. Missing lists the voters that cannot, and any
	// learners that run a different build.
	Ready   []string        `json:"ready"`
	Missing []UnreadyMember `json:"missing"`
	// Problem is the leader's latest error from the migration, if it has failed. In the phase "activating", the chain
	// is stalled. In any other phase, the current version keeps running and the leader retries.
	Problem string `json:"problem,omitempty"`
}

// UpgradePhase is the current stage of a pending upgrade.
type UpgradePhase string

// The phases of an upgrade.
const (
	PhaseConfirming UpgradePhase = "confirming" // waiting for listeners or approvers to confirm
	PhaseWaiting    UpgradePhase = "waiting"    // some voters are not ready, or the final trial has failed
	PhaseSwitching  UpgradePhase = "switching"  // the leader is producing the old version's last block
	PhaseActivating UpgradePhase = "activating" // the leader is producing the new version's first block
)

// Confirmations reports how many keys of a group have confirmed an upgrade, and how many confirmations are required.
type Confirmations struct {
	Have int `json:"have"`
	Need int `json:"need"`
}

// UnreadyMember identifies a member that is not ready for the proposed version, and gives the reason.
type UnreadyMember struct {
	ID     string `json:"id"`
	Reason string `json:"reason"`
}

// UpgradeEvent reports a step of an upgrade that was recorded in a final block.
type UpgradeEvent struct {
	// Change is proposed, confirmed, canceled, initiated (the last block of the old version is final) or activated (the
	// first block of the new version is final).
	Change  string       `json:"change"`
	Version string       `json:"version"`
	Height  block.Height `json:"height"`
}
