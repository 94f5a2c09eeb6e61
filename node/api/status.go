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
	// StateReplica is the state of a node that is no member.
	StateReplica State = "replica"
)

// Status is a node's status and its view of the cluster. Height, TipHash and StateRoot are those of the newest final
// block.
type Status struct {
	ID     string       `json:"id"`
	State  State        `json:"state"`
	Term   uint64       `json:"term"`
	Leader string       `json:"leader"` // empty if none is known
	Height block.Height `json:"height"`
	// DurableHeight is the height of the newest block on the disk of a processor, final or not.
	DurableHeight block.Height `json:"durable_height,omitempty"`
	// Base is the first height of the node's gapless range of blocks; 0 and 1 mean that it has all. After installing a
	// snapshot, a node fetches the older blocks in the background.
	Base         block.Height `json:"base"`
	TipHash      block.Hash   `json:"tip_hash"`
	StateRoot    block.Hash   `json:"state_root"`
	ChainID      string       `json:"chain_id"`
	Genesis      block.Hash   `json:"genesis"` // hash of block 0
	ChainVersion string       `json:"chain_version"`
	CodeVersion  string       `json:"code_version"`
	// CodeVersions are the versions of the application that the program can execute, the newest first.
	CodeVersions []string `json:"code_versions,omitempty"`
	// Observing is true while the program has only code for later blocks. The node then follows by snapshots, without a
	// vote.
	Observing bool     `json:"observing,omitempty"`
	Members   []Member `json:"members"`
	// ConfigVersion is the version of the configuration.
	ConfigVersion uint64 `json:"config_version"`
	// Quorum is the number of voters in a majority.
	Quorum int `json:"quorum"`
	// LeaseMs is what is left of this node's own lease in milliseconds, rounded down at the moment of answering; 0
	// unless it leads.
	LeaseMs int64 `json:"lease_ms"`
	// Syncing is true while the node fetches missing blocks or a state. Sync has the progress of a state transfer.
	Syncing bool        `json:"syncing"`
	Sync    *SyncStatus `json:"sync,omitempty"`
	// Index is true if the node answers the requests that need an index, by itself or through another node.
	Index bool `json:"index,omitempty"`
	// PID is the process id of the worker. SupervisorPID is the process id of its supervisor, or 0 without one.
	PID           int `json:"pid"`
	SupervisorPID int `json:"supervisor_pid"`
	// Health is "ok" or the texts of the Problems, which are those of this node, the most important one first.
	Health   string    `json:"health"`
	Problems []Problem `json:"problems,omitempty"`
	// Invited are the ids that may join but have not joined yet. Removed are the ids that may not join until they are
	// added again.
	Invited []string `json:"invited,omitempty"`
	Removed []string `json:"removed,omitempty"`
	// InvitedKeys are the node keys of Invited, in the same order. A replica has none.
	InvitedKeys []string `json:"invited_keys,omitempty"`
}

// SyncStatus is the progress of a state transfer.
type SyncStatus struct {
	Height         block.Height `json:"height"`
	Done           float64      `json:"done"` // 0 to 1
	Bytes          uint64       `json:"bytes"`
	Chunks         uint64       `json:"chunks"`
	BytesPerSecond int64        `json:"bytes_per_second"`
	RemainingMs    int64        `json:"remaining_ms"` // 0 if unknown
}

// Member is one node of the cluster, as another node sees it.
type Member struct {
	ID     string       `json:"id"`
	Addr   string       `json:"addr,omitempty"` // host:port of its gossip port
	Voter  bool         `json:"voter"`
	Alive  bool         `json:"alive"`
	Height block.Height `json:"height"`
	// PublicKey is the node key that the cluster admits for the member, in hex. A replica has none.
	PublicKey string `json:"public_key,omitempty"`
	// Held is true after the node left: it stays a learner until an operator promotes it.
	Held bool `json:"held,omitempty"`
	// CodeVersions are the versions of the application that the member's program can execute, none before its first
	// report.
	CodeVersions []string `json:"code_versions,omitempty"`
}

// Health is the body of a 200 answer of /healthz ("ok") or /readyz ("ready").
type Health struct {
	Status string `json:"status"`
}

// Height is the answer to GET /v1/height: a height that includes everything that was final on any node before the
// request.
type Height struct {
	Height block.Height `json:"height"`
}

// Leader is the answer to GET /leader. The API gives it only on the leader, the admin socket on every node.
type Leader struct {
	// Leader is the id of the known leader, or empty.
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
	// LeaseMs is the rest of this node's own lease, or 0 unless it leads.
	LeaseMs int64 `json:"lease_ms"`
}

// Members is the answer to GET /members on the admin socket.
type Members struct {
	Members       []Member `json:"members"`
	ConfigVersion uint64   `json:"config_version"`
	Quorum        int      `json:"quorum"`
	Invited       []string `json:"invited,omitempty"`      // may join but have not joined yet
	Removed       []string `json:"removed,omitempty"`      // may not join until they are added again
	InvitedKeys   []string `json:"invited_keys,omitempty"` // in the order of Invited
}

// MembersOf returns the members in a status.
func MembersOf(s Status) Members {
	m := Members{
		Members: s.Members, ConfigVersion: s.ConfigVersion, Quorum: s.Quorum, Invited: s.Invited, Removed: s.Removed,
		InvitedKeys: s.InvitedKeys,
	}
	if m.Members == nil {
		m.Members = []Member{}
	}
	return m
}

// Operations of a [MemberRequest].
const (
	MemberAdd     = "add"     // let a new or a removed node join
	MemberReplace = "replace" // add, with the key of another machine, if a majority of the voters works without it
	MemberRemove  = "remove"  // remove a member, or withdraw an invitation
	MemberPromote = "promote" // make a caught-up learner a voter
	MemberLeave   = "leave"   // make a voter a learner until an operator promotes it
)

// MemberRequest is the body of POST /members on the admin socket.
type MemberRequest struct {
	Op string `json:"op"`
	// ID is the member. The default is the node that receives the request.
	ID string `json:"id"`
	// Key, Addr and PeerAddr are for add: the node's public key in hex, its gossip address and its peer address. The
	// default peer address is the gossip address with the next port. If all are empty, the leader uses its config file
	// or an earlier add.
	Key      string `json:"key,omitempty"`
	Addr     string `json:"addr,omitempty"`
	PeerAddr string `json:"peer_addr,omitempty"`
	// Force allows changes that are possible but rarely intended.
	Force bool `json:"force,omitempty"`
}

// TransferRequest is the body of POST /leader/transfer on the admin socket.
type TransferRequest struct {
	// To is the id of the new leader. If it is empty, the leader chooses the best node.
	To string `json:"to"`
}

// Reloaded is the answer to POST /reload. Its entries are full keys of the config, such as log.level.
type Reloaded struct {
	// Changed are the keys whose new values are in effect.
	Changed []string `json:"changed"`
	// Restart are the changed keys that take effect after a restart.
	Restart []string `json:"restart"`
	// Overridden has the names of the node's environment variables that override keys of the file.
	Overridden []string `json:"overridden,omitempty"`
}
