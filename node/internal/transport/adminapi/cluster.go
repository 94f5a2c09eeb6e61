package adminapi

import (
	"time"

	"github.com/baton-ha/baton/node/api"
)

// Members is the response to GET /members on the admin socket.
type Members struct {
	Members       []api.Member `json:"members"`
	ConfigVersion uint64       `json:"config_version"`
	Quorum        int          `json:"quorum"`
	Invited       []string     `json:"invited,omitempty"`      // may join but have not joined yet
	Removed       []string     `json:"removed,omitempty"`      // may not join until they are added again
	InvitedKeys   []string     `json:"invited_keys,omitempty"` // node keys of Invited, in the same order
}

// MembersOf extracts the membership information from s.
func MembersOf(s api.Status) Members {
	m := Members{
		Members: s.Members, ConfigVersion: s.ConfigVersion, Quorum: s.Quorum, Invited: s.Invited, Removed: s.Removed,
		InvitedKeys: s.InvitedKeys,
	}
	if m.Members == nil {
		m.Members = []api.Member{}
	}
	return m
}

// Operations of a [MemberRequest].
const (
	MemberAdd = "add" // let a new or a removed node join
	// Like add, but gives an existing id the key of a new machine. A majority of the voters must be working without
	// that member.
	MemberReplace = "replace"
	MemberRemove  = "remove"  // remove a member, or withdraw an invitation
	MemberPromote = "promote" // make a caught-up learner a voter
	MemberLeave   = "leave"   // make a voter a learner until an operator promotes it
)

// MemberRequest is the body of POST /members on the admin socket.
type MemberRequest struct {
	Op string `json:"op"`
	// ID is the id of the member to change. It defaults to the node that receives the request.
	ID string `json:"id"`
	// Key and Addr are the public key (in hex) and the peer address of a node to add. If both are empty, the leader
	// takes them from the node's existing admission.
	Key  string `json:"key,omitempty"`
	Addr string `json:"addr,omitempty"`
	// Force overrides the checks against changes that are usually mistakes, such as leaving only one voter.
	Force bool `json:"force,omitempty"`
	// AllowFewerCopies permits a removal that leaves some old blocks with fewer copies than a quorum.
	AllowFewerCopies bool `json:"allow_fewer_copies,omitempty"`
}

// TransferRequest is the body of POST /leader/transfer on the admin socket.
type TransferRequest struct {
	// To is the id of the new leader. If it is empty, the leader chooses the best node.
	To string `json:"to"`
}

// ReloadResult is the response to POST /reload. It refers to settings by their full config keys, such as log.level.
type ReloadResult struct {
	// Changed lists the keys whose new values are now in effect.
	Changed []string `json:"changed"`
	// Restart lists the changed keys that will take effect only after a restart.
	Restart []string `json:"restart"`
	// Overridden lists the node's environment variables that override keys in the config file.
	Overridden []string `json:"overridden,omitempty"`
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
