package api

import (
	"encoding/json"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// Reason is the kind of a [Problem], and the label of the metric baton_health. Newer nodes may report further ones.
type Reason string

// Reasons of problems. node/docs/TROUBLESHOOTING.md explains them.
const (
	ReasonFrozen         Reason = "frozen"
	ReasonRemoved        Reason = "removed"
	ReasonReplaced       Reason = "replaced"
	ReasonNoCluster      Reason = "no_cluster"
	ReasonNoMajority     Reason = "no_majority"
	ReasonNoLeader       Reason = "no_leader"
	ReasonRecovering     Reason = "recovering"
	ReasonCutOff         Reason = "cut_off"
	ReasonLargePackets   Reason = "large_packets"
	ReasonStalled        Reason = "stalled"
	ReasonStuck          Reason = "stuck"
	ReasonBehind         Reason = "behind"
	ReasonPeerLink       Reason = "peer_link"
	ReasonUDPLost        Reason = "udp_lost"
	ReasonOtherChain     Reason = "other_chain"
	ReasonOtherCluster   Reason = "other_cluster"
	ReasonCodeMissing    Reason = "code_missing"
	ReasonProcessorKey   Reason = "processor_key"
	ReasonDiskFull       Reason = "disk_full"
	ReasonDiskLow        Reason = "disk_low"
	ReasonDiskFailing    Reason = "disk_failing"
	ReasonDamaged        Reason = "damaged"
	ReasonSlow           Reason = "slow"
	ReasonClock          Reason = "clock"
	ReasonApplication    Reason = "application"
	ReasonNondeterminism Reason = "nondeterminism"
	ReasonOtherProgram   Reason = "other_program"
	ReasonHandler        Reason = "handler"
	ReasonCrashed        Reason = "crashed"
	ReasonKilled         Reason = "killed"
	ReasonQuery          Reason = "query"
	ReasonScheduled      Reason = "scheduled"
	ReasonReplica        Reason = "replica"
	ReasonIndex          Reason = "index"
	ReasonIndexBehind    Reason = "index_behind"
	ReasonWebhook        Reason = "webhook"
	ReasonBridge         Reason = "bridge"
	ReasonBackup         Reason = "backup"
	ReasonCertificate    Reason = "certificate"
)

// Problem is something that is wrong on one node, or that the node waits for.
type Problem struct {
	Reason Reason `json:"reason"`
	Text   string `json:"text"`
	// Next is the next step for an operator.
	Next string `json:"next,omitempty"`
}

// Level is the severity of a [Verdict].
type Level string

// Levels of a verdict.
const (
	LevelOK       Level = "ok"
	LevelWarning  Level = "warning"  // the chain works, and something needs attention
	LevelCritical Level = "critical" // transactions do not become final through the answering node
)

// ExitStatus returns 0, 1 or 2, as monitoring plugins do. An unknown level is critical.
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

// Verdict is the state of a cluster in one sentence.
type Verdict struct {
	Level Level `json:"level"`
	// Text begins with one or two words in capitals, such as OK or NO LEADER.
	Text string `json:"text"`
	// Notes are the problems of the members, and facts such as a pause.
	Notes []string `json:"notes,omitempty"`
	// Next is the next step for an operator, empty if there is none.
	Next string `json:"next,omitempty"`
}

// Topic is what GET /inspect/{topic} on the admin socket asks all members for.
type Topic string

// The topics, with the types of their answers.
const (
	TopicCluster  Topic = "cluster"  // a [Cluster] in which only members that have just answered are alive
	TopicHistory  Topic = "history"  // a list of [HistoryEntry]
	TopicCheckup  Topic = "checkup"  // a [Checkup]
	TopicSettings Topic = "settings" // [Settings]
)

// Inspection is the answer of one member about a [Topic], or why there is none.
type Inspection struct {
	ID     string          `json:"id"`
	Addr   string          `json:"addr"` // host:port of its peer link
	Answer json.RawMessage `json:"answer,omitempty"`
	Error  string          `json:"error,omitempty"`
}

// HistoryEntry is one event in the life of a cluster.
type HistoryEntry struct {
	// Time is in Unix milliseconds, by the clock of the node that recorded the event.
	Time int64 `json:"time"`
	// Kind is leader, transfer, step_down, member, silent, returned, start, stop, death, version, key, pause or
	// recovery.
	Kind string `json:"kind"`
	// Member is the node that the event is about, if any.
	Member string `json:"member,omitempty"`
	Text   string `json:"text"`
	// Term and Reason are those of the election, for the kind leader.
	Term   uint64 `json:"term,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Key is the same on all nodes that record the event. It is empty if they cannot know one.
	Key string `json:"key,omitempty"`
	// SeenBy are the nodes that recorded the event.
	SeenBy []string `json:"seen_by"`
}

// Checkup has the measurements of one node.
type Checkup struct {
	// FsyncMicros is the median time of a small write with its fsync, and WorstFsyncMicros the longest. FsyncError is
	// set if a write failed.
	FsyncMicros      int64  `json:"fsync_us"`
	WorstFsyncMicros int64  `json:"worst_fsync_us"`
	FsyncError       string `json:"fsync_error,omitempty"`
	// ClockOffsetMs is how far the clock is ahead of the cluster's time. It is absent while that time is unknown.
	ClockOffsetMs *int64 `json:"clock_offset_ms,omitempty"`
	// ElectionTimeoutMs is the shortest election timeout of the node's config.
	ElectionTimeoutMs int64  `json:"election_timeout_ms"`
	Paths             []Path `json:"paths"`
	// BackupKey is the [BackupKeyID] of the node's backup.recipient.
	BackupKey string `json:"backup_key,omitempty"`
}

// Path is the network from the node of a [Checkup] to another one.
type Path struct {
	To   string `json:"to"`
	Addr string `json:"addr"` // host:port of its gossip port
	// GossipError is why TCP to the gossip port failed. RTTMicros and Large are zero then.
	GossipError string `json:"gossip_error,omitempty"`
	RTTMicros   int64  `json:"rtt_us"`
	// Large is true if packets of full size passed in both directions.
	Large bool `json:"large"`
	// DatagramsBack is true if UDP from the other node arrived.
	DatagramsBack bool `json:"datagrams_back"`
	// PeerError is why a request to the peer port failed.
	PeerError string `json:"peer_error,omitempty"`
}

// Settings are the settings of a running node that must fit those of the others. They contain no secret.
type Settings struct {
	Genesis           block.Hash `json:"genesis"`
	Performance       int        `json:"performance"`
	ElectionTimeoutMs int64      `json:"election_timeout_ms"`
	KickAfterMs       int64      `json:"kick_after_ms"`
	// AppSection is true if the config has the section app.
	AppSection bool `json:"app_section,omitempty"`
	// GossipKeys are fingerprints. The first key encrypts.
	GossipKeys []string `json:"gossip_keys"`
	// Tokens is a fingerprint of the tokens that the node has loaded, empty if it needs none.
	Tokens string `json:"tokens,omitempty"`
	// Peers are the nodes that may connect, with their public keys in hex.
	Peers map[string]string `json:"peers"`
}

// MaxPause is the longest pause of the automatic changes of the members.
const MaxPause = 24 * time.Hour

// PauseRequest is the body of POST /pause on the admin socket.
type PauseRequest struct {
	// ForMs is the length of the pause from now on, at most [MaxPause]. 0 ends a pause.
	ForMs int64 `json:"for_ms"`
}

// Paused is the answer to POST /pause.
type Paused struct {
	// Until is the end of the pause in Unix milliseconds, 0 without one.
	Until int64 `json:"until"`
}

// DisableRequest is the body of POST /disabled on the admin socket. It has types of the application's messages.
type DisableRequest struct {
	Disable []string `json:"disable,omitempty"`
	Enable  []string `json:"enable,omitempty"`
}

// Disabled is the answer to POST /disabled: the messages that no leader executes while the chain runs a version.
type Disabled struct {
	Version string   `json:"version"`
	Types   []string `json:"types"`
}
