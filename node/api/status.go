package api

import "github.com/baton-ha/baton/blockstore/block"

// State is the role of a node in the election.
type State string

// States of a node.
const (
	StateLeader       State = "leader"
	StateFollower     State = "follower"
	StatePreCandidate State = "pre_candidate"
	StateCandidate    State = "candidate"
	StateLearner      State = "learner"
	// StateReplica is reported by a replica, which is not a cluster member.
	StateReplica State = "replica"
)

// Status describes a node and its view of the cluster. Height, TipHash and StateRoot refer to the latest final block.
type Status struct {
	ID     string       `json:"id"`
	State  State        `json:"state"`
	Term   uint64       `json:"term"`
	Leader string       `json:"leader"` // id of the leader, or empty if none is known
	Height block.Height `json:"height"`
	// DurableHeight is the height of the latest block that a processor has written to disk, whether or not it is
	// final.
	DurableHeight block.Height `json:"durable_height,omitempty"`
	// Base is the first height of the node's contiguous range of blocks. A value of 0 or 1 means that the node stores
	// the whole chain. After installing a snapshot, a node fetches the older blocks in the background.
	Base         block.Height `json:"base"`
	TipHash      block.Hash   `json:"tip_hash"`
	StateRoot    block.Hash   `json:"state_root"`
	ChainID      string       `json:"chain_id"`
	Genesis      block.Hash   `json:"genesis"` // hash of block 0
	ChainVersion string       `json:"chain_version"`
	CodeVersion  string       `json:"code_version"`
	// PastVersions lists the application versions that the chain ran before ChainVersion, oldest first.
	PastVersions []string `json:"past_versions,omitempty"`
	// CodeVersions lists the application versions that the node's binary can execute, latest first.
	CodeVersions []string `json:"code_versions,omitempty"`
	// Observing is true while the node's binary contains only application versions newer than the version that the
	// chain runs. The node cannot execute blocks then, so it follows the chain through snapshots and does not vote.
	Observing bool     `json:"observing,omitempty"`
	Members   []Member `json:"members"`
	// ConfigVersion is the version number of the cluster's membership configuration.
	ConfigVersion uint64 `json:"config_version"`
	// Quorum is the number of voters in a majority.
	Quorum int `json:"quorum"`
	// LeaseMs is the time remaining on this node's leader lease when it responded, rounded down to milliseconds. It is
	// 0 if the node is not the leader.
	LeaseMs int64 `json:"lease_ms"`
	// Syncing is true while the node is fetching missing blocks or a state snapshot. Sync reports the progress of a
	// snapshot transfer.
	Syncing bool        `json:"syncing"`
	Sync    *SyncStatus `json:"sync,omitempty"`
	// Index is true if the node can serve requests that require the SQL index, either itself or by forwarding them.
	Index bool `json:"index,omitempty"`
	// PID is the id of the process that runs the node. SupervisorPID is the id of the parent process that supervises
	// it, or 0 if there is none.
	PID           int `json:"pid"`
	SupervisorPID int `json:"supervisor_pid"`
	// Health is "ok", or the combined descriptions of the Problems. Problems lists this node's problems, most
	// important first.
	Health   string    `json:"health"`
	Problems []Problem `json:"problems,omitempty"`
	// Invited lists the ids of nodes that may join but have not joined yet. Removed lists the ids of nodes that may
	// not join until they are added again.
	Invited []string `json:"invited,omitempty"`
	Removed []string `json:"removed,omitempty"`
	// InvitedKeys lists the public node keys of the Invited nodes, in the same order. Replicas omit it.
	InvitedKeys []string `json:"invited_keys,omitempty"`
}

// SyncStatus reports the progress of a state snapshot transfer.
type SyncStatus struct {
	Height         block.Height `json:"height"`
	Done           float64      `json:"done"` // completed fraction, from 0 to 1
	Bytes          uint64       `json:"bytes"`
	Chunks         uint64       `json:"chunks"`
	BytesPerSecond int64        `json:"bytes_per_second"`
	RemainingMs    int64        `json:"remaining_ms"` // estimated time left, or 0 if unknown
}

// Member is one node of the cluster, as another node sees it.
type Member struct {
	ID     string       `json:"id"`
	Addr   string       `json:"addr,omitempty"` // peer address, as host:port
	Voter  bool         `json:"voter"`
	Alive  bool         `json:"alive"`
	Height block.Height `json:"height"`
	// PublicKey is the node key, in hex, with which the member must authenticate to the cluster. Replicas omit it.
	PublicKey string `json:"public_key,omitempty"`
	// Held is true if the member gave up its vote with the leave operation. It stays a learner until an operator
	// promotes it.
	Held bool `json:"held,omitempty"`
	// CodeVersions lists the application versions that the member's binary can execute. It is empty until the member's
	// first status report arrives.
	CodeVersions []string `json:"code_versions,omitempty"`
}

// Health is the body of a 200 response from /healthz (status "ok") or /readyz (status "ready").
type Health struct {
	Status string `json:"status"`
}

// Height is the response to GET /v1/height. The height is at least that of every block that was final on any node when
// the request was made.
type Height struct {
	Height block.Height `json:"height"`
}

// Leader is the response to GET /leader, which only the leader returns, and to a leadership transfer.
type Leader struct {
	// Leader is the id of the leader, or empty if none is known.
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
	// LeaseMs is the time remaining on this node's leader lease in milliseconds, or 0 if the node is not the leader.
	LeaseMs int64 `json:"lease_ms"`
}
