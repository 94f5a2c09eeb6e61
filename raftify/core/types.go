package core

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"time"
)

// Term is an election term, as in Raft. Term 0 precedes the first election.
type Term uint64

// NodeID names a node. It is unique in the cluster, and stays the same when the node gets a new disk (see [Inc]).
type NodeID string

// Inc is an incarnation: the identity of a data directory, consisting of 128 random bits that are generated when the
// directory is created. A node that returns with an empty disk has a new incarnation, and must join the cluster again
// before it can vote.
type Inc [16]byte

// String returns the first four bytes in hex, enough to tell incarnations apart in a log.
func (i Inc) String() string { return hex.EncodeToString(i[:4]) }

// ClusterID identifies a cluster. It is the hash of the cluster's first configuration, which includes the random id
// ([Inc]) of each initial member's data directory. A cluster that is formed again from the same peers with empty disks
// therefore gets a different id (R26.1).
type ClusterID [32]byte

// String returns the first four bytes in hex.
func (c ClusterID) String() string { return hex.EncodeToString(c[:4]) }

// Instant is a simultaneous reading of three clocks. Each value is in nanoseconds since an arbitrary origin that is
// fixed for the life of the process.
//
//   - [Instant.Mono] is the monotonic clock, which stops while the machine is suspended.
//   - [Instant.Boot] is like the monotonic clock, but keeps running while the machine is suspended.
//   - [Instant.Real] is the wall clock, which can jump when someone sets it.
type Instant struct {
	Mono, Boot, Real int64
}

// SinceMax returns the time elapsed since earlier according to whichever clock has advanced the most. The result is
// never negative. A leader measures its lease this way, so that one clock that stops or jumps back cannot extend the
// lease. A clock that jumps ahead ends the lease early, which is safe (R21).
func (i Instant) SinceMax(earlier Instant) time.Duration {
	return time.Duration(max(i.Mono-earlier.Mono, i.Boot-earlier.Boot, i.Real-earlier.Real, 0))
}

// SinceMin returns the time elapsed since earlier according to the monotonic clock or the boot clock, whichever has
// advanced less. The result is never negative. A follower uses it to measure how long it must refuse votes after a
// heartbeat, because refusing for too long is safe, while voting too early could break the leader's lease (R21).
func (i Instant) SinceMin(earlier Instant) time.Duration {
	return time.Duration(max(min(i.Mono-earlier.Mono, i.Boot-earlier.Boot), 0))
}

// VoteKind says whether, and how, a node has used its vote in the current term.
type VoteKind uint8

// The states of a vote.
const (
	// VoteNone means that the node has not voted in this term yet.
	VoteNone VoteKind = iota + 1
	// VoteFor means that the node has voted for [Vote.ID], or has accepted that node as the leader of the term.
	VoteFor
	// VoteClosed means that the node votes for nobody in this term, because the term already has a leader and a vote
	// could help to elect a second one. It is used when the node has seen a configuration or a commit from the term,
	// but does not know who the leader is (R11, R15).
	VoteClosed
)

// Vote is a node's vote in its current term. It is part of the [HardState].
type Vote struct {
	Kind VoteKind
	ID   NodeID // the node that received the vote; set only for [VoteFor]
}

// String returns "none", "closed" or the id voted for.
func (v Vote) String() string {
	switch v.Kind {
	case VoteFor:
		return string(v.ID)
	case VoteClosed:
		return "closed"
	case VoteNone:
		return "none"
	}
	return "invalid"
}

// Member is one node of a configuration.
type Member struct {
	ID    NodeID
	Inc   Inc
	Addr  string // the host:port at which the member receives messages
	Voter bool   // false for a learner
}

// ConfigVersion orders configurations, much as the term and index of the last entry order logs in Raft. Versions are
// compared first by [ConfigVersion.CTerm], the term of the leader that installed the configuration, and then by
// [ConfigVersion.Ver], which counts the changes.
//
// Each new leader relabels its configuration with its own term. That configuration then supersedes any change that an
// earlier leader started but did not finish distributing.
type ConfigVersion struct {
	CTerm Term
	Ver   uint64
}

// Compare returns -1 if v is older than o, 0 if they are equal, and +1 if v is newer.
func (v ConfigVersion) Compare(o ConfigVersion) int {
	return cmp.Or(cmp.Compare(v.CTerm, o.CTerm), cmp.Compare(v.Ver, o.Ver))
}

// Configuration describes the cluster's membership. A node that has not bootstrapped or joined a cluster yet has the
// zero value. Members and admissions are sorted by id.
//
// The slices must not be modified once the core has the configuration, because copies share them.
type Configuration struct {
	Version    ConfigVersion
	Members    []Member
	Admissions []Admission
	Register   []byte // a small application-defined value that is replicated with the members (R27)
}

// Member returns the member with the given id, and whether it exists.
func (c Configuration) Member(id NodeID) (Member, bool) {
	for _, m := range c.Members {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
}

// contains reports whether id is a member with the data directory inc.
func (c Configuration) contains(id NodeID, inc Inc) bool {
	m, ok := c.Member(id)
	return ok && m.Inc == inc
}

// others returns the ids of all members except id, sorted.
func (c Configuration) others(id NodeID) (ids []NodeID) {
	for _, m := range c.Members {
		if m.ID != id {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// IsVoter reports whether id is a voter.
func (c Configuration) IsVoter(id NodeID) bool {
	m, ok := c.Member(id)
	return ok && m.Voter
}

// Voters returns the ids of the voters, sorted.
func (c Configuration) Voters() []NodeID {
	var out []NodeID
	for _, m := range c.Members {
		if m.Voter {
			out = append(out, m.ID)
		}
	}
	return out
}

// Hash returns the SHA-256 of the members and the admissions. The hash of a cluster's first configuration becomes its
// [ClusterID].
func (c Configuration) Hash() ClusterID {
	var b bytes.Buffer
	b.WriteString("baton/config/v1\n")
	put := func(p []byte) {
		var n [4]byte
		binary.BigEndian.PutUint32(n[:], uint32(len(p)))
		b.Write(n[:])
		b.Write(p)
	}
	for _, m := range c.Members {
		put([]byte(m.ID))
		put(m.Inc[:])
		put([]byte(m.Addr))
		if m.Voter {
			b.WriteByte(1)
		} else {
			b.WriteByte(0)
		}
	}
	for _, p := range c.Admissions {
		put(nil) // an empty id marks an admission, since no member has one
		put([]byte(p.ID))
		put(append([]byte{byte(p.State)}, p.Info...))
	}
	return sha256.Sum256(b.Bytes())
}

// NewConfig returns a configuration with sorted members and admissions.
func NewConfig(key ConfigVersion, members []Member, admissions ...Admission) Configuration {
	ms := slices.Clone(members)
	ps := slices.Clone(admissions)
	slices.SortFunc(ms, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(ps, func(a, b Admission) int { return cmp.Compare(a.ID, b.ID) })
	return Configuration{Version: key, Members: ms, Admissions: ps}
}

// HardState is the state that must survive a crash. The core holds back any message that depends on a change to it
// until the driver has called [Core.Durable] for that write.
type HardState struct {
	ClusterID ClusterID
	ID        NodeID
	Inc       Inc
	Boot      uint64 // the boot number: incremented at each startup, and durable before any message is sent
	Term      Term
	Vote      Vote
	Cfg       Configuration
	// Promise is used while a new cluster is being formed. It is the hash of the proposed initial configuration that
	// this node has agreed to adopt, or zero. See [bootstrap] (R26.1).
	Promise ClusterID
	Stale   bool // the data directory was found to be outdated and must not be used again; see [ErrStaleDir]
	// Statements contains the latest [Statement] received from each other member, sorted by id. The slice is shared and
	// must not be modified.
	Statements []Statement
}

// MessageType is the type of a [Message]. Zero is invalid.
type MessageType uint8

// The message types. Each comment names the fields of [Message] that the type uses in addition to the [Header].
const (
	// MsgPreVote asks whether the receiver would vote for the sender in term [Message.NextTerm]. [Message.Cfg] is the
	// sender's configuration, and [Message.Seq] numbers the round of requests. It may also carry a
	// [Message.ExitNotice].
	MsgPreVote MessageType = iota + 1
	// MsgPreVoteResp responds to [MsgPreVote], and echoes its [Message.NextTerm] and [Message.Seq]. [Message.OK] is set
	// if the pre-vote is granted.
	MsgPreVoteResp
	// MsgVote requests the receiver's vote. [Message.Cfg] is the candidate's configuration. In a leadership transfer,
	// [Message.TransferOf] is the term of the leader that asked the candidate to campaign. It may also carry a
	// [Message.ExitNotice].
	MsgVote
	// MsgVoteResp responds to [MsgVote]. If the vote is granted, [Message.OK] is set, and [Message.Attachment]
	// describes the voter's data (see [Hook.Report]).
	MsgVoteResp
	// MsgHB is the leader's heartbeat. [Message.Seq] is its sequence number, and [Message.Attachment] comes from
	// [Hook.HeartbeatAttachment]. [Message.Cfg] is the leader's configuration, or nil if the receiver has it already.
	MsgHB
	// MsgHBAck acknowledges the heartbeat with the sequence number [Message.Seq]. It also tells the leader about the
	// sender:
	//
	//   - [Message.CfgVersion] is the version of its latest durable configuration.
	//   - [Message.Reachable] lists the members that it can reach. The list is valid only if [Message.OK] is set.
	//   - [Message.Fitness] says how suitable it is as a leader.
	//   - [Message.Attachment] is its [Timing.LeaseDuration] in nanoseconds, as 8 big-endian bytes.
	MsgHBAck
	// MsgTimeoutNow tells the target of a leadership transfer to campaign immediately (R22).
	MsgTimeoutNow
	// MsgTerm updates a node whose term or configuration is outdated. It carries the sender's term in the header, and
	// its configuration in [Message.Cfg] (R2).
	MsgTerm
	// MsgBootProbe is sent by the node that proposes a new cluster. It asks another initial member to respond with
	// [MsgBootInfo].
	MsgBootProbe
	// MsgBootInfo describes the sender to the node that proposes a new cluster. [Header.Inc] identifies the sender's
	// data directory, and [Message.Addr] is its address. [Message.Seq] is a number that the next proposal must echo
	// (see [bootstrap.ticket]).
	MsgBootInfo
	// MsgBootPropose proposes [Message.Cfg] as the first configuration of a new cluster. [Message.Seq] echoes the same
	// field of the receiver's [MsgBootInfo], and [Message.Attachment] is the proposal's number.
	MsgBootPropose
	// MsgBootPromise confirms that the sender has durably promised to adopt a proposed first configuration.
	// [Message.Promise] is the proposal's hash, and [Message.Attachment] echoes the proposal's number.
	MsgBootPromise
	// MsgJoin asks for the sender to be added to the cluster, or for its address to be updated to [Message.Addr].
	// [Message.Seq] echoes the token from the receiver's last [MsgJoinResp], or is 0.
	MsgJoin
	// MsgJoinResp responds to [MsgJoin] with the sender's configuration in [Message.Cfg]. A leader that accepts the
	// request also sends a token in [Message.Seq], which the node must echo to confirm it (see [joinRequest]).
	MsgJoinResp
	// MsgPing checks whether a member is reachable (R16), or delivers a signed summary of the sender's state in
	// [Message.Statement] (R3.4). [Message.Seq] is 0, unless the sender is asking whether its data directory is
	// outdated (see [startupCheck]). In that case it is the sender's [Header.Session].
	MsgPing
	// MsgPong responds to [MsgPing], and echoes its [Message.Seq]. [Message.OK] is set if the sender's own
	// [startupCheck] is still in progress.
	MsgPong
	// MsgExitNotice reports that a node's process has exited. The receiver relies only on the signed
	// [Message.ExitNotice], so it does not matter who sends the message (R23).
	MsgExitNotice
	// MsgStale tells the receiver that its data directory is an outdated copy. The evidence, if any, is a
	// [Message.Statement] or a [Message.ExitNotice] that was signed with the receiver's own key. [Message.Seq] is the
	// [Header.Session] of the receiver's process that the sender has rejected (R3.6).
	MsgStale
	// MsgLeave asks the leader to demote the sender to a learner. [Message.CfgVersion] is the version of the sender's
	// configuration. [Message.OK] allows the demotion even if only one voter would remain (R16).
	MsgLeave
	// MsgLeaveResp responds to [MsgLeave]. If [Message.OK] is set, the demotion is complete. Otherwise the request was
	// refused, and [Message.Seq] is the reason: [leaveUnsafe] or [leaveSingleVoter].
	MsgLeaveResp
	// MsgRegister asks the leader to read or update [Configuration.Register]. [Message.Attachment] is the request, and
	// [Message.Seq] identifies it (R27).
	MsgRegister
	// MsgRegisterResp responds to [MsgRegister], and echoes its [Message.Seq]. [Message.Attachment] is the current
	// [Configuration.Register], a small value that the application replicates with the member list.
	MsgRegisterResp
	msgEnd
)

var msgNames = [...]string{
	MsgPreVote: "PreVote", MsgPreVoteResp: "PreVoteResp", MsgVote: "Vote", MsgVoteResp: "VoteResp",
	MsgHB: "HB", MsgHBAck: "HBAck", MsgTimeoutNow: "TimeoutNow", MsgTerm: "Term", MsgBootProbe: "BootProbe",
	MsgBootInfo: "BootInfo", MsgBootPropose: "BootPropose", MsgBootPromise: "BootPromise",
	MsgJoin: "Join", MsgJoinResp: "JoinResp", MsgPing: "Ping", MsgPong: "Pong", MsgExitNotice: "ExitNotice",
	MsgStale: "Stale",
	MsgLeave: "Leave", MsgLeaveResp: "LeaveResp", MsgRegister: "Register", MsgRegisterResp: "RegisterResp",
}

// String returns the message's name.
func (t MessageType) String() string {
	if t > 0 && t < msgEnd {
		return msgNames[t]
	}
	return fmt.Sprintf("MessageType(%d)", uint8(t))
}

// Header identifies the sender and the receiver of a message. The core's messages and the application's messages use
// the same header.
type Header struct {
	ClusterID ClusterID
	From, To  NodeID
	Inc       Inc    // identifies the sender's data directory
	Boot      uint64 // the sender's boot number, which increases with each restart
	Session   uint64 // random for each process, to tell apart two processes that have the same boot number
	Term      Term   // the sender's term
}

// Message is a message of the election protocol. Which fields are used depends on the [MessageType], and is documented
// with each type's constant.
type Message struct {
	Type MessageType
	Header
	NextTerm   Term
	OK         bool
	TransferOf Term
	Seq        uint64
	Cfg        *Configuration
	CfgVersion ConfigVersion
	Reachable  []NodeID
	Fitness    Fitness
	Addr       string
	Promise    ClusterID
	Attachment []byte
	// ExitNotice proves that a node's process has exited. A candidate attaches the old leader's notice to [MsgPreVote]
	// and [MsgVote], so that the receiver can vote without waiting for that leader's lease to expire. The driver has
	// verified the signature.
	ExitNotice *ExitNotice
	// Statement is a signed summary of the sender's durable state. In [MsgStale], it describes the receiver instead.
	// The driver has verified the signature.
	//
	// A configuration must not be adopted from a sender that was restored from a backup. Every message with a
	// configuration therefore carries the sender's statement from startup, until the receiver has confirmed that
	// statement. See [Core.checkConfigSender] (R3.9).
	Statement *Statement
}

// Role is a node's part in the current term.
type Role uint8

// The roles. A node that has won the election but is still adopting its voters' latest data has [RoleLeader], with
// [Status.TakingOver] set.
const (
	RoleFollower Role = iota + 1
	RolePreCandidate
	RoleCandidate
	RoleLeader
	RoleLearner
)

// String returns the name for logs and for the status API.
func (r Role) String() string {
	switch r {
	case RoleFollower:
		return "follower"
	case RolePreCandidate:
		return "pre_candidate"
	case RoleCandidate:
		return "candidate"
	case RoleLeader:
		return "leader"
	case RoleLearner:
		return "learner"
	}
	return fmt.Sprintf("Role(%d)", uint8(r))
}

// Status is a snapshot of the core's state. Unlike the [Core] itself, it may be read from other goroutines.
type Status struct {
	Term         Term
	Vote         Vote
	Role         Role
	TakingOver   bool // this node has won the election, but is still adopting its voters' latest data
	Transferring bool
	Leader       NodeID // "" if unknown
	Cfg          Configuration
	// DurableTerm is the latest term that is durable on this node. An application message must not carry a higher term
	// if its receiver passes it to [Core.Admit]. The receiver would remember that term, and would treat this node's
	// data directory as a stale copy if the node lost the term in a crash (R1, R3).
	DurableTerm Term
	// DurableCfg is the latest configuration that is durable on this node. A leader counts the majority for a commit in
	// this configuration, because [Status.Cfg] may be newer and could still be lost in a crash (R10).
	DurableCfg Configuration
	ClusterID  ClusterID
	Inc        Inc
	Boot       uint64
	Backoff    int // failed candidacies and leaderships since the last commit; each doubles the time limits (R6)
	Lease      Lease
	Fitness    Fitness // how suitable this node is as a leader
	// CheckingDir is set while a node that has just started is asking the other members whether its data directory is
	// outdated, as it would be after a restore from a backup. Until this [startupCheck] ends, the node must not vote or
	// acknowledge data (R3.7).
	CheckingDir bool
}

// Lease is a period during which no other node can become the leader. It is a plain value, so reading it never blocks.
//
// Call [Lease.Left] with the current time whenever you rely on the lease, and never cache the result. The process may
// be paused at any moment, and the lease can expire during the pause (R21).
type Lease struct {
	Valid bool // if false, there is no lease, regardless of the time
	Term  Term
	// Start is when the lease was last renewed: a majority of the voters has acknowledged heartbeats that were sent at
	// or after this time.
	Start Instant
	D     time.Duration // the duration of the lease, measured from [Lease.Start]
}

// Left returns how long the lease is still valid at now, or 0.
func (l Lease) Left(now Instant) time.Duration {
	if !l.Valid {
		return 0
	}
	return max(l.D-now.SinceMax(l.Start), 0)
}
