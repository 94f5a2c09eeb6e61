package api

import (
	"encoding/json"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// Reason identifies the kind of a [Problem]. It is also used as a label of the baton_health metric. Newer nodes may
// report additional reasons.
type Reason string

// Problem reasons. node/docs/TROUBLESHOOTING.md explains each of them.
const (
	ReasonUnresponsive    Reason = "unresponsive"
	ReasonRemoved         Reason = "removed"
	ReasonReplaced        Reason = "replaced"
	ReasonNoCluster       Reason = "no_cluster"
	ReasonNoMajority      Reason = "no_majority"
	ReasonNoLeader        Reason = "no_leader"
	ReasonRecovering      Reason = "recovering"
	ReasonIsolated        Reason = "isolated"
	ReasonLargePackets    Reason = "large_packets"
	ReasonCommitStalled   Reason = "commit_stalled"
	ReasonSyncStalled     Reason = "sync_stalled"
	ReasonBehind          Reason = "behind"
	ReasonPeerLink        Reason = "peer_link"
	ReasonUDPLost         Reason = "udp_lost"
	ReasonChainMismatch   Reason = "chain_mismatch"
	ReasonClusterMismatch Reason = "cluster_mismatch"
	ReasonCodeMissing     Reason = "code_missing"
	ReasonMigration       Reason = "migration"
	ReasonUpgrade         Reason = "upgrade"
	ReasonProcessorKey    Reason = "processor_key"
	ReasonDiskFull        Reason = "disk_full"
	ReasonDiskLow         Reason = "disk_low"
	ReasonDiskFailing     Reason = "disk_failing"
	ReasonCorrupt         Reason = "corrupt"
	ReasonSlow            Reason = "slow"
	ReasonClock           Reason = "clock"
	ReasonApplication     Reason = "application"
	ReasonNondeterminism  Reason = "nondeterminism"
	ReasonBinaryMismatch  Reason = "binary_mismatch"
	ReasonHandler         Reason = "handler"
	ReasonCrashed         Reason = "crashed"
	ReasonKilled          Reason = "killed"
	ReasonQuery           Reason = "query"
	ReasonScheduled       Reason = "scheduled"
	ReasonReplica         Reason = "replica"
	ReasonIndex           Reason = "index"
	ReasonIndexBehind     Reason = "index_behind"
	ReasonWebhook         Reason = "webhook"
	ReasonBridge          Reason = "bridge"
	ReasonBackup          Reason = "backup"
	ReasonCertificate     Reason = "certificate"
	ReasonHistoryMissing  Reason = "history_missing"
)

// Problem describes a fault on one node, or a condition that the node is waiting for.
type Problem struct {
	Reason Reason `json:"reason"`
	Text   string `json:"text"`
	// Next tells the operator what to do next.
	Next string `json:"next,omitempty"`
}

// Level is the severity of a [Verdict].
type Level string

// Levels of a verdict.
const (
	LevelOK       Level = "ok"
	LevelWarning  Level = "warning"  // the chain works, but something needs attention
	LevelCritical Level = "critical" // transactions sent to the responding node cannot become final
)

// ExitStatus returns the exit status that monitoring plugins use for l: 0 for ok, 1 for a warning and 2 for critical.
// An unknown level counts as critical.
func (l Level) ExitStatus() int {
	switch l {
	case LevelOK:
		return 0
	case LevelWarning:
		return 1
	default:
		return 2
	}
}

// Verdict summarizes the health of a cluster in one sentence.
type Verdict struct {
	Level Level `json:"level"`
	// Text is the summary. It starts with one or two upper-case words, such as OK or NO LEADER.
	Text string `json:"text"`
	// Notes lists the members' problems and other relevant facts, such as paused membership changes.
	Notes []string `json:"notes,omitempty"`
	// Next tells the operator what to do next. It is empty if no action is needed.
	Next string `json:"next,omitempty"`
}

// Topic selects the information that GET /inspect/{topic} on the admin socket collects from all members.
type Topic string

// Inspection topics. The comments give the type of each member's response.
const (
	TopicCluster     Topic = "cluster"     // a [Cluster]; only members that have just responded count as alive
	TopicHistory     Topic = "history"     // a list of [HistoryEntry]
	TopicDiagnostics Topic = "diagnostics" // a [Diagnostics]
	TopicSettings    Topic = "settings"    // [Settings]
)

// Inspection contains one member's response for a [Topic], or the error that prevented a response.
type Inspection struct {
	ID     string          `json:"id"`
	Addr   string          `json:"addr"` // peer address, as host:port
	Result json.RawMessage `json:"result,omitempty"`
	Error  string          `json:"error,omitempty"`
}

// HistoryEntry is one event in a cluster's operational history, such as an election or a restart.
type HistoryEntry struct {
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
	// ClockOffsetMs is how far the node's clock is ahead of the cluster's time. It is omitted while the cluster's time
	// is unknown.
	ClockOffsetMs *int64 `json:"clock_offset_ms,omitempty"`
	// ElectionTimeoutMs is the minimum election timeout configured on the node.
	ElectionTimeoutMs int64  `json:"election_timeout_ms"`
	Paths             []Path `json:"paths"`
	// BackupKey is the [BackupKeyID] of the node's backup.recipient.
	BackupKey string `json:"backup_key,omitempty"`
}

// Path describes the network connectivity from the node that ran a [Diagnostics] to another node.
type Path struct {
	To   string `json:"to"`
	Addr string `json:"addr"` // the other node's gossip address, as host:port
	// GossipError is set if a TCP connection to the gossip port failed. In that case RTTMicros is 0 and LargePacketsOK
	// is false.
	GossipError string `json:"gossip_error,omitempty"`
	RTTMicros   int64  `json:"rtt_us"`
	// LargePacketsOK is true if full-size packets got through in both directions.
	LargePacketsOK bool `json:"large_packets_ok"`
	// InboundUDP is true if UDP datagrams from the other node arrived.
	InboundUDP bool `json:"inbound_udp"`
	// PeerError is set if a request to the peer port failed.
	PeerError string `json:"peer_error,omitempty"`
}

// Settings contains the settings of a running node that must be consistent across the cluster. It does not contain
// secrets.
type Settings struct {
	Genesis           block.Hash `json:"genesis"`
	Performance       int        `json:"performance"`
	ElectionTimeoutMs int64      `json:"election_timeout_ms"`
	KickAfterMs       int64      `json:"kick_after_ms"`
	// AppSection is true if the node's config contains an app section.
	AppSection bool `json:"app_section,omitempty"`
	// Tokens is a fingerprint of the bearer tokens that the node has loaded, or empty if it does not require tokens.
	Tokens string `json:"tokens,omitempty"`
	// Peers maps the id of each node that may connect to its public key in hex.
	Peers map[string]string `json:"peers"`
}

// MaxPause is the longest time for which automatic membership changes can be paused.
const MaxPause = 24 * time.Hour

// PauseRequest is the body of POST /pause on the admin socket, which pauses automatic membership changes.
type PauseRequest struct {
	// DurationMs is how long to pause, in milliseconds from now. It must not exceed [MaxPause]. 0 ends the current
	// pause.
	DurationMs int64 `json:"duration_ms"`
}

// PauseResult is the response to POST /pause.
type PauseResult struct {
	// Until is the end of the pause in Unix milliseconds, or 0 if no pause is in effect.
	Until int64 `json:"until"`
}

// DisableRequest is the body of POST /disabled on the admin socket. It lists the application message types to disable
// or re-enable.
type DisableRequest struct {
	Disable []string `json:"disable,omitempty"`
	Enable  []string `json:"enable,omitempty"`
}

// Disabled is the response to POST /disabled. It lists the message types that no leader will execute while the chain
// runs Version.
type Disabled struct {
	Version string   `json:"version"`
	Types   []string `json:"types"`
}
