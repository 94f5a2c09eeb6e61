package api

import "github.com/baton-ha/baton/blockstore/block"

// Cluster is the state of all members as one node knows it. The data of the other members is from their last status
// report.
type Cluster struct {
	// Node is the id of the answering node.
	Node string `json:"node"`
	// Time is the node's clock in Unix milliseconds.
	Time         int64        `json:"time"`
	ChainID      string       `json:"chain_id"`
	ChainVersion string       `json:"chain_version"`
	Term         uint64       `json:"term"`
	Leader       string       `json:"leader"` // empty if no leader is known or its takeover is not complete
	Height       block.Height `json:"height"`
	TipHash      block.Hash   `json:"tip_hash"`
	StateRoot    block.Hash   `json:"state_root"`
	// LeaseFullMs is the duration of a new lease in milliseconds, or 0 if leases are disabled.
	LeaseFullMs   int64           `json:"lease_full_ms"`
	ConfigVersion uint64          `json:"config_version"`
	Quorum        int             `json:"quorum"`
	Members       []ClusterMember `json:"members"` // sorted by id
	// Invited and Removed are those of [Status].
	Invited []string `json:"invited,omitempty"`
	Removed []string `json:"removed,omitempty"`
	// Verdict judges all of this.
	Verdict Verdict `json:"verdict"`
	// Problems are those of the answering node, which need not be a member.
	Problems []Problem `json:"problems,omitempty"`
	// PendingRestart is [NodeReport.PendingRestart] of the answering node, if it is a replica.
	PendingRestart []string `json:"pending_restart,omitempty"`
	// LeaderlessMs is for how long the node has had no leader, 0 while it has one.
	LeaderlessMs int64 `json:"leaderless_ms,omitempty"`
	// PausedUntil is the end of a pause of the automatic changes of the members, and RecoveredAt when a recovery
	// formed the cluster. Both are in Unix milliseconds, and 0 if there is none.
	PausedUntil int64 `json:"paused_until,omitempty"`
	RecoveredAt int64 `json:"recovered_at,omitempty"`
	// Disabled has the types of the messages that operators have disabled.
	Disabled []string `json:"disabled,omitempty"`
}

// ClusterMember is one node of a [Cluster].
type ClusterMember struct {
	ID    string `json:"id"`
	Addr  string `json:"addr"` // host:port of its gossip port
	Voter bool   `json:"voter"`
	Alive bool   `json:"alive"`
	Held  bool   `json:"held,omitempty"`
	// HeardMs is the age of the data below in milliseconds. It is 0 for the answering node, and -1 if no report has
	// arrived yet; the data below is then zero.
	HeardMs int64 `json:"heard_ms"`
	// RTTMicros is the round-trip time of the last status request in microseconds.
	RTTMicros int64 `json:"rtt_us"`
	NodeReport
	// Lag is the number of final blocks that the node is behind the leader, if known.
	Lag block.Height `json:"lag"`
}

// NodeReport is the status that a node reports to the other members.
type NodeReport struct {
	State  State        `json:"state"` // empty if unknown
	Term   uint64       `json:"term"`
	Leader string       `json:"leader"`
	Height block.Height `json:"height"` // newest final block
	Tip    block.Height `json:"tip"`    // newest block of the node's chain, final or not
	// LeaseMs is the rest of the node's own lease at the time of the report.
	LeaseMs int64 `json:"lease_ms"`
	Syncing bool  `json:"syncing"`
	Ready   bool  `json:"ready"`
	// Health is the same as [Status.Health].
	Health   string `json:"health"`
	UptimeMs int64  `json:"uptime_ms"`
	// ClockMs is the node's wall clock at the time of the report, in Unix milliseconds.
	ClockMs int64 `json:"clock_ms"`
	// API is the URL of the node's own API. It is empty until the API listens.
	API string `json:"api"`
	// CodeVersions are those of [Status].
	CodeVersions []string `json:"code_versions,omitempty"`
	// Fingerprints has a hash of the messages of each of these versions.
	Fingerprints map[string]string `json:"fingerprints,omitempty"`
	// Version is that of the node's program.
	Version string `json:"version,omitempty"`
	// FreeBytes is the free space on the disk of the data directory.
	FreeBytes uint64 `json:"free_bytes,omitempty"`
	// Problems are the parts of Health.
	Problems []Problem `json:"problems,omitempty"`
	// LeaderReason is why the node was elected, while it leads.
	LeaderReason string `json:"leader_reason,omitempty"`
	// ConfigTerm and ConfigVersion identify the node's configuration: the term of its leader, and its version.
	ConfigTerm    uint64 `json:"config_term,omitempty"`
	ConfigVersion uint64 `json:"config_version,omitempty"`
	// Empty is true before the node's data directory has joined a cluster. NoBootstrap is why it forms none, if so.
	Empty       bool   `json:"empty,omitempty"`
	NoBootstrap string `json:"no_founder,omitempty"`
	// Permitted is true while the node has the permission to begin the chain.
	Permitted bool `json:"permitted,omitempty"`
	// Starting is true while the node does not vote because it has just started, and Stopping before it ends.
	Starting bool `json:"starting,omitempty"`
	Stopping bool `json:"stopping,omitempty"`
	// Base is the height from which on the node has all blocks, 0 if it has none. A block does not count while the
	// node is still receiving the events of such old blocks.
	Base block.Height `json:"base,omitempty"`
	// RetainsFrom is the lowest height that the node's retention keeps.
	RetainsFrom block.Height `json:"retains_from,omitempty"`
	// Backup is the newest backup that the node knows of.
	Backup Backup `json:"backup,omitzero"`
	// Speed is zero while the node should not lead for another reason.
	Speed Speed `json:"speed,omitzero"`
	// YieldedMs is how long ago the node gave up the leadership because it was slow, 0 for never.
	YieldedMs int64 `json:"yielded_ms,omitempty"`
	// LeadsLast is true if the node leads only while no healthy one can.
	LeadsLast bool `json:"leads_last,omitempty"`
	// PendingRestart lists the changed config keys that take effect at the node's next restart. It also contains
	// "program" if the node's executable has been replaced.
	PendingRestart []string `json:"pending_restart,omitempty"`
}

// Speed has the recent measurements of a node, in microseconds. 0 means unknown.
type Speed struct {
	// MinRTT is the shortest round trip in which it has reached a majority.
	MinRTT int64 `json:"min_rtt_us,omitempty"`
	// Jitter is how much longer the 90th percentile is, at most 200 ms.
	Jitter int64 `json:"jitter_us,omitempty"`
	// Execution is the median time for a transaction in the newest blocks.
	Execution int64 `json:"execution_us,omitempty"`
}

// Leaders is the history of leaders as the answering node has seen it: the answer to GET /v1/leaders.
type Leaders struct {
	// Node is the id of the answering node.
	Node string `json:"node"`
	// Time is the node's clock in Unix milliseconds.
	Time int64 `json:"time"`
	// Spans are the periods since the start of the node, the oldest first, without gaps.
	Spans []LeaderSpan `json:"spans"`
	// Dropped is the number of older spans that were removed.
	Dropped uint64 `json:"dropped"`
	// Earlier are the leaders that a processor has recorded before Spans, the oldest first. They have no duration.
	Earlier []LeaderSpan `json:"earlier,omitempty"`
}

// LeaderSpan is a period with one leader and one term, or without a leader.
type LeaderSpan struct {
	// Leader is empty if no leader was known.
	Leader string `json:"leader"`
	// Term is the leader's term. Without a leader it is the highest known term.
	Term uint64 `json:"term"`
	// From is the start in Unix milliseconds, by the node's clock.
	From int64 `json:"from"`
	// Micros is the duration in microseconds, by a monotonic clock.
	Micros int64 `json:"us"`
	// Reason is why the leader was elected. It is empty until the leader has reported that.
	Reason string `json:"reason,omitempty"`
}

// Recent is the answer to GET /v1/recent: the newest blocks and transactions, newest first.
type Recent struct {
	Height       block.Height  `json:"height"`
	Blocks       []*BlockEvent `json:"blocks"`
	Transactions []RecentTx    `json:"transactions"`
}

// RecentTx is a short form of a transaction.
type RecentTx struct {
	Hash   block.Hash   `json:"hash"`
	Height block.Height `json:"height"`
	Index  uint32       `json:"index"`
	Time   int64        `json:"time"` // time of its block, Unix milliseconds
	// Payload is the start of the payload. PayloadBytes is the length of the whole payload.
	Payload      string `json:"payload"`
	PayloadBytes int    `json:"payload_bytes"`
}
