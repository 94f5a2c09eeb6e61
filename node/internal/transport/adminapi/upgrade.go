package adminapi

import (
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// The operations of an [UpgradeRequest].
const (
	UpgradePropose = "propose"
	UpgradeCancel  = "cancel"
)

// UpgradeRequest is the body of POST /upgrade on the admin socket.
type UpgradeRequest struct {
	Op      string `json:"op"`
	Version string `json:"version"` // the version to propose
	// Force makes a proposed upgrade proceed as soon as a majority of the voters is ready, without waiting for the
	// remaining nodes.
	Force bool `json:"force,omitempty"`
	// IgnoreReplicas proposes the version even if some replicas lack it.
	IgnoreReplicas bool `json:"ignore_replicas,omitempty"`
}

// ReplicaList lists the replicas that have recently reported to a node.
type ReplicaList struct {
	Replicas []api.Replica `json:"replicas,omitempty"`
	// Overflow is true if the node has recently dropped a report, because the list was full.
	Overflow bool `json:"overflow,omitempty"`
	// WarmupMs is how many more milliseconds the running replicas may need to report to a node that has just started.
	WarmupMs int64 `json:"warmup_ms,omitempty"`
}

// UpgradeResult is the response to POST /upgrade on the admin socket.
type UpgradeResult struct {
	api.Upgrade
	// Warnings describes risky changes in the proposed version, such as a dropped admission check.
	Warnings []string `json:"warnings,omitempty"`
}

// RehearsalRequest is the body of POST /upgrade/rehearse on the admin socket.
type RehearsalRequest struct {
	Version string       `json:"version"`
	Blocks  block.Height `json:"blocks"` // maximum number of blocks to execute
	Force   bool         `json:"force,omitempty"`
}

// Rehearsal is the result of re-executing final blocks with another application version and comparing the outcome with
// the actual chain.
type Rehearsal struct {
	ChainVersion string `json:"chain_version"`
	Version      string `json:"version"`
	// From and To are the first and last re-executed blocks. From is greater than To if only the migration was run.
	From         block.Height `json:"from"`
	To           block.Height `json:"to"`
	Transactions int          `json:"transactions"`
	// Skipped explains why older blocks were not re-executed, if the upgrade was not possible on their state. For
	// example, a repair fails on a state from before the damage.
	Skipped string `json:"skipped,omitempty"`
	// RejectedCount is the number of transactions that the rehearsed version rejects. Rejected lists the first few of
	// them.
	RejectedCount int                  `json:"rejected_count"`
	Rejected      []RehearsalRejection `json:"rejected"`
	// DifferenceCount is the number of state entries that differ between the two versions, once the current entries
	// have been converted. Prefixes breaks this number down by map or category, and Differences lists a few of them.
	DifferenceCount int                   `json:"difference_count"`
	Prefixes        map[string]int        `json:"prefixes"`
	Differences     []RehearsalDifference `json:"differences"`
	// Conversions describes what each MovedMap does to the entries of the latest state.
	Conversions []Conversion `json:"conversions,omitempty"`
	// CurrentMicros and NewMicros are the execution times of the current version and the rehearsed version.
	CurrentMicros int64 `json:"current_us"`
	NewMicros     int64 `json:"new_us"`
	// Deterministic is true if a second run produced the same state.
	Deterministic bool `json:"deterministic"`
	// SwitchMicros is how long switching versions takes on the latest state. No transactions commit during that time.
	SwitchMicros int64 `json:"switch_us"`
	// Migration is set only if the version migrates the state over multiple blocks.
	Migration *MigrationEstimate `json:"migration,omitempty"`
	// Warnings describes risky changes in the version, such as a dropped admission check.
	Warnings []string `json:"warnings,omitempty"`
}

// MigrationEstimate estimates the cost of running a version's migrations on the latest state.
type MigrationEstimate struct {
	Names []string `json:"names"`
	// Entries is the number of state entries to migrate. The rehearsal converts all of them, but executes and times
	// the migration steps for only Tried of them.
	Entries int `json:"entries"`
	Tried   int `json:"tried"`
	// Blocks is the number of migration steps, each of which takes one block. StepMicros is the mean duration of a
	// step on this node.
	Blocks     int   `json:"blocks"`
	StepMicros int64 `json:"step_us"`
	// Millis is the estimated time from the version switch to the last migration step. It does not include time spent
	// on disk writes or on client transactions.
	Millis int64 `json:"ms"`
	// Unavailable lists the indexes and key orders that may be impossible to iterate until the migration is almost
	// complete, such as "the index owner of cards".
	Unavailable []string `json:"unavailable,omitempty"`
}

// RehearsalRejection is a transaction on the chain that the rehearsed version would reject.
type RehearsalRejection struct {
	Height block.Height `json:"height"`
	Index  int          `json:"index"`
	Hash   block.Hash   `json:"hash"`
	Reason string       `json:"reason"`
}

// RehearsalDifference is a state entry that the rehearsed version would have written differently. For a MovedMap, the
// present value is the result of converting the chain's entry.
type RehearsalDifference struct {
	// Prefix is the name of a map, or a category such as "accounts". The Key of a map entry is JSON.
	Prefix string `json:"prefix"`
	Key    string `json:"key"`
	// Fields lists the first few fields that differ, and MoreFields counts the rest.
	Fields     []FieldDifference `json:"fields"`
	MoreFields int               `json:"more_fields,omitempty"`
}

// FieldDifference is a part of a value that differs between two versions.
type FieldDifference struct {
	// Path locates the field, as in "balances.native" or "bids[2].price". It is empty for the whole value.
	Path string `json:"path"`
	// Current and New are the values as JSON, or empty if absent. Long values are cut around their first difference.
	Current string `json:"current"`
	New     string `json:"new"`
}

// Conversion summarizes how a MovedMap converts the entries of the map From into entries of the map To.
type Conversion struct {
	From string `json:"from"`
	To   string `json:"to"`
	// Entries is the number of entries to convert. Changed counts those in which an existing field of the value is
	// changed or dropped.
	Entries int `json:"entries"`
	Changed int `json:"changed"`
	// Examples shows a few entries, chosen to cover different kinds of change.
	Examples []ConversionExample `json:"examples"`
}

// ConversionExample is an entry before and after its conversion. Keys and values are JSON, and long values are cut.
type ConversionExample struct {
	OldKey   string `json:"old_key"`
	OldValue string `json:"old_value"`
	NewKey   string `json:"new_key"`
	NewValue string `json:"new_value"`
	// Fields lists the first few existing fields that the conversion changes or drops.
	Fields []FieldDifference `json:"fields,omitempty"`
}
