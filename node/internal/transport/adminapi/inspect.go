package adminapi

import (
	"encoding/json"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// Topic selects the information that GET /inspect/{topic} on the admin socket collects from all members.
type Topic string

// Inspection topics. The comments give the type of each member's response.
const (
	TopicCluster     Topic = "cluster"     // a [api.Cluster]; only members that have just responded count as alive
	TopicTimeline    Topic = "history"     // a list of [TimelineEntry]
	TopicDiagnostics Topic = "diagnostics" // a [Diagnostics]
	TopicSettings    Topic = "settings"    // [Settings]
	TopicReplicas    Topic = "replicas"    // a [ReplicaList]
)

// Inspection contains one member's response for a [Topic], or the error that prevented a response.
type Inspection struct {
	ID     string          `json:"id"`
	Addr   string          `json:"addr"` // peer address, as host:port
	Result json.RawMessage `json:"result,omitempty"`
	Error  string          `json:"error,omitempty"`
}

// TimelineEntry is one event in a cluster's operational history, such as an election or a restart.
type TimelineEntry struct {
	// Time is when the event occurred, in Unix milliseconds, according to the node that recorded it.
	Time int64 `json:"time"`
	// Kind is leader, transfer, step_down, member, silent, returned, start, stop, crash, version, key, pause or
	// recovery.
	Kind string `json:"kind"`
	// Member is the node that the event is about, if any.
	Member string `json:"member,omitempty"`
	Text   string `json:"text"`
	// Term and Reason are the term and the cause of the election, if Kind is leader.
	Term   uint64 `json:"term,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Key identifies the event across nodes, so that their records of it can be merged. It is empty if the nodes
	// cannot derive a common key.
	Key string `json:"key,omitempty"`
	// SeenBy lists the nodes that recorded the event.
	SeenBy []string `json:"seen_by"`
}

// Diagnostics contains one node's diagnostic measurements of its disk, clock and network.
type Diagnostics struct {
	// FsyncMicros and MaxFsyncMicros are the median and the maximum latency of a small write followed by an fsync.
	// FsyncError is set if a write failed.
	FsyncMicros    int64  `json:"fsync_us"`
	MaxFsyncMicros int64  `json:"max_fsync_us"`
	FsyncError     string `json:"fsync_error,omitempty"`
	// InMemory is true if the data directory is on tmpfs or ramfs.
	InMemory bool `json:"in_memory,omitempty"`
	// ClockOffsetMs is how far the node's clock is ahead of the cluster's time. It is omitted while the cluster's time
	// is unknown.
	ClockOffsetMs *int64 `json:"clock_offset_ms,omitempty"`
	// DisputedBy is set if no majority of the voters' clocks agrees within [ClockOffsetWarning]. It is the voter whose
	// clock differs most from the node's clock, and DisputedMs is that difference.
	DisputedBy string `json:"clock_disputed_by,omitempty"`
	DisputedMs int64  `json:"clock_disputed_ms,omitempty"`
	// ElectionTimeoutMs is the minimum election timeout configured on the node.
	ElectionTimeoutMs int64  `json:"election_timeout_ms"`
	Paths             []Path `json:"paths"`
	// BackupKey is the [BackupKeyID] of the node's backup.recipient.
	BackupKey string `json:"backup_key,omitempty"`
}

// ClockOffsetWarning is the difference between clocks above which `doctor` warns.
const ClockOffsetWarning = time.Second

// Path describes the network connectivity from the node that ran a [Diagnostics] to another node.
type Path struct {
	To   string `json:"to"`
	Addr string `json:"addr"` // the other node's address, as host:port
	// Error is set if the other node could not be reached, or did not respond to a request.
	Error     string `json:"error,omitempty"`
	RTTMicros int64  `json:"rtt_us"`
	// LargePacketsOK is true if full-size packets got through in both directions.
	LargePacketsOK bool `json:"large_packets_ok"`
}

// Settings contains the settings of a running node that must be consistent across the cluster. It does not contain
// secrets.
type Settings struct {
	Genesis           block.Hash `json:"genesis"`
	ElectionTimeoutMs int64      `json:"election_timeout_ms"`
	DemoteAfterMs     int64      `json:"demote_after_ms"`
	// AppSection is true if the node's config contains an app section.
	AppSection bool `json:"app_section,omitempty"`
	// Tokens is a fingerprint of the bearer tokens that the node has loaded, or empty if it does not require tokens.
	Tokens string `json:"tokens,omitempty"`
	// Peers maps the id of each node that may connect to its public key in hex.
	Peers map[string]string `json:"peers"`
}
