package api

import "github.com/baton-ha/baton/blockstore/block"

// Upgrade is the answer of GET /v1/upgrade, and of GET /upgrade on the admin socket: the code versions of the chain,
// and the open proposal.
type Upgrade struct {
	ChainVersion string           `json:"chain_version"`
	Versions     []VersionRange   `json:"versions"`
	Proposal     *UpgradeProposal `json:"proposal"` // null if there is none
	// Migration is absent unless the present version is changing the state over many blocks.
	Migration *Migration `json:"migration,omitempty"`
}

// Migration is the progress of a change of the application's state.
type Migration struct {
	// Names has the running migration, and then those that wait for it.
	Names []string `json:"names"`
	// Entries is the number of entries that the running one has changed.
	Entries uint64 `json:"entries"`
	// Problem is the reason why its last step was postponed.
	Problem string `json:"problem,omitempty"`
}

// VersionRange is a range of blocks that one code version has executed. To is 0 for the current version.
type VersionRange struct {
	Version string       `json:"version"`
	From    block.Height `json:"from"`
	To      block.Height `json:"to"`
}

// UpgradeProposal is a proposed code version.
type UpgradeProposal struct {
	Version    string       `json:"version"`
	ProposedAt block.Height `json:"proposed_at"`
	Phase      UpgradePhase `json:"phase"`
	// Force is true if the chain switches as soon as a majority of the voters is ready.
	Force     bool      `json:"force,omitempty"`
	Listeners Confirmed `json:"listeners"`
	Approvers Confirmed `json:"approvers"`
	// Ready are the members that can execute blocks of the version, Missing the voters that cannot, and learners that
	// have another build.
	Ready   []string   `json:"ready"`
	Missing []NotReady `json:"missing"`
}

// UpgradePhase is the step that an upgrade waits for.
type UpgradePhase string

// The phases of an upgrade.
const (
	PhaseConfirming UpgradePhase = "confirming" // listeners or approvers have to confirm
	PhaseWaiting    UpgradePhase = "waiting"    // some voters are not ready
	PhaseSwitching  UpgradePhase = "switching"  // the leader makes the last block of the old version
	PhaseActivating UpgradePhase = "activating" // the leader makes the first block of the new version
)

// Confirmed is the number of confirmations of a set of keys, and how many are needed.
type Confirmed struct {
	Have int `json:"have"`
	Need int `json:"need"`
}

// NotReady is a voter that cannot execute blocks of a version.
type NotReady struct {
	ID  string `json:"id"`
	Why string `json:"why"`
}

// The operations of an [UpgradeRequest].
const (
	UpgradePropose = "propose"
	UpgradeCancel  = "cancel"
)

// UpgradeRequest is the body of POST /upgrade on the admin socket.
type UpgradeRequest struct {
	Op      string `json:"op"`
	Version string `json:"version"` // for propose
	// Force is for propose: do not wait for the last nodes, only for a majority of the voters.
	Force bool `json:"force,omitempty"`
}

// UpgradeResult is the response to POST /upgrade on the admin socket.
type UpgradeResult struct {
	Upgrade
	// Warnings describes risky changes in the proposed version, such as a dropped admission check.
	Warnings []string `json:"warnings,omitempty"`
}

// UpgradeEvent describes a step of an upgrade that a final block decided.
type UpgradeEvent struct {
	// Change is proposed, confirmed, canceled, initiated (the last block of the old version is final) or activated (the
	// first block of the new version is final).
	Change  string       `json:"change"`
	Version string       `json:"version"`
	Height  block.Height `json:"height"`
}

// RehearsalRequest is the body of POST /upgrade/rehearse on the admin socket.
type RehearsalRequest struct {
	Version string       `json:"version"`
	Blocks  block.Height `json:"blocks"` // how many blocks to execute, at most
	Force   bool         `json:"force,omitempty"`
}

// Rehearsal compares what a version would have made of final blocks with what the chain has.
type Rehearsal struct {
	ChainVersion string `json:"chain_version"`
	Version      string `json:"version"`
	// From and To are the first and the last block. From is above To if only the migration was run.
	From         block.Height `json:"from"`
	To           block.Height `json:"to"`
	Transactions int          `json:"transactions"`
	// RejectedCount is the number of transactions that the version rejects, Rejected has the first of them.
	RejectedCount int                  `json:"rejected_count"`
	Rejected      []RehearsalRejection `json:"rejected"`
	// Different is the number of entries of the state that differ. Prefixes has this number for each part of the state.
	// Differences has the first of these entries.
	Different   int                   `json:"different"`
	Prefixes    map[string]int        `json:"prefixes"`
	Differences []RehearsalDifference `json:"differences"`
	// PresentMicros and NewMicros are the times that the two versions took.
	PresentMicros int64 `json:"present_us"`
	NewMicros     int64 `json:"new_us"`
	// Deterministic is set if a second run gave the same state.
	Deterministic bool `json:"deterministic"`
	// SwitchMicros is the time that the switch takes on the latest state. No transaction commits meanwhile.
	SwitchMicros int64 `json:"switch_us"`
	// Migration is absent unless the version changes the state over many blocks.
	Migration *MigrationEstimate `json:"migration,omitempty"`
	// Warnings describes risky changes in the version, such as a dropped admission check.
	Warnings []string `json:"warnings,omitempty"`
}

// MigrationEstimate is the work of a version's migrations on the newest state.
type MigrationEstimate struct {
	Names []string `json:"names"`
	// Entries is the number of entries to change. The rehearsal has converted all of them, and has executed and
	// timed the steps for Tried of them.
	Entries int `json:"entries"`
	Tried   int `json:"tried"`
	// Blocks is the number of steps, each in a block of its own. StepMicros is the mean time of one on this node.
	Blocks     int   `json:"blocks"`
	StepMicros int64 `json:"step_us"`
	// Millis is the estimated time from the switch to the last step. It lacks the time of disks and of clients.
	Millis int64 `json:"ms"`
}

// RehearsalRejection is a transaction of the chain that a version rejects.
type RehearsalRejection struct {
	Height block.Height `json:"height"`
	Index  int          `json:"index"`
	Hash   block.Hash   `json:"hash"`
	Reason string       `json:"reason"`
}

// RehearsalDifference is an entry of the state that a version would have written in another way. Values are shortened,
// and empty if there is none.
type RehearsalDifference struct {
	Prefix  string `json:"prefix"`
	Key     string `json:"key"`
	Present string `json:"present"`
	New     string `json:"new"`
}
