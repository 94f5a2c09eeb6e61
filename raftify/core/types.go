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

// Term numbers the elections. Zero is the time before the first one.
type Term uint64

// NodeID names a node. It is unique in the cluster, and the node keeps it when it gets a new disk (see Inc).
type NodeID string

// Inc is an incarnation: 128 random bits that are made together with a data directory. A node that comes back with an
// empty disk has another incarnation and none of the rights of the old one.
type Inc [16]byte

// String returns the first four bytes in hex, enough to tell incarnations apart in a log.
func (i Inc) String() string { return hex.EncodeToString(i[:4]) }

// ClusterID is the hash of the cluster's first configuration. That covers the incarnations of the initial members, so a
// second bootstrap of the same peer list has another id (R26.1).
type ClusterID [32]byte

// String returns the first four bytes in hex.
func (c ClusterID) String() string { return hex.EncodeToString(c[:4]) }

// Instant is one reading of three clocks, in nanoseconds since an arbitrary origin that stays fixed for the life of
// the process. Mono stops while the machine sleeps, Boot does not. An operator may step Real.
type Instant struct {
	Mono, Boot, Real int64
}

// SinceMax returns the largest time that any of the clocks shows since earlier, never less than 0. Leaders use it for
// their lease. If a clock jumps ahead, the lease ends too early, which is safe (R21).
func (i Instant) SinceMax(earlier Instant) time.Duration {
	return time.Duration(max(i.Mono-earlier.Mono, i.Boot-earlier.Boot, i.Real-earlier.Real, 0))
}

// SinceMin returns the smaller of the times that Mono and Boot show since earlier, never less than 0. Followers use
// it: to be sticky for too long does no harm (R21).
func (i Instant) SinceMin(earlier Instant) time.Duration {
	return time.Duration(max(min(i.Mono-earlier.Mono, i.Boot-earlier.Boot), 0))
}

// VoteKind is the state of a node's one vote in a term.
type VoteKind uint8

// The states of a vote.
const (
	// VoteNone means that the vote is still free.
	VoteNone VoteKind = iota + 1
	// VoteFor means that the node has voted for Vote.ID, or has accepted that node as the leader of the term.
	VoteFor
	// VoteClosed means that the term has a leader, but the node has learned that from a configuration or a commit
	// certificate, which do not name the leader. A vote for anybody could elect a second leader, so the node votes for
	// nobody in this term (R11, R15).
	VoteClosed
)

// Vote is the durable vote of the current term.
type Vote struct {
	Kind VoteKind
	ID   NodeID // set for VoteFor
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
	Addr  string // host:port of the transport
	Voter bool   // false: learner
}

// ConfigVersion orders configurations: by the term of the leader that installed them, then by Ver. It has the role that
// the term and the index of the last log entry have in Raft. Each new leader sets CTerm to its own term, so its
// configuration wins over one that an earlier leader could not spread any more.
type ConfigVersion struct {
	CTerm Term
	Ver   uint64
}

// Compare returns -1, 0 or +1.
func (v ConfigVersion) Compare(o ConfigVersion) int {
	return cmp.Or(cmp.Compare(v.CTerm, o.CTerm), cmp.Compare(v.Ver, o.Ver))
}

// Configuration is the set of members. Ver 0 means that there is none yet. Members and Admissions are sorted by ID.
// The slices are never modified once the core has them, so copies may share them.
type Configuration struct {
	Version    ConfigVersion
	Members    []Member
	Admissions []Admission
	Register   []byte // a value of the application, which is replicated together with the members (R27)
}

// Member returns the member with an id.
func (c Configuration) Member(id NodeID) (Member, bool) {
	for _, m := range c.Members {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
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

// Majority returns the smallest number of voters that is more than half of them.
func (c Configuration) Majority() int {
	n := 0
	for _, m := range c.Members {
		if m.Voter {
			n++
		}
	}
	return n/2 + 1
}

// Hash returns the SHA-256 of the members and the admissions. It identifies a configuration of version 1.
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
		put(nil) // no member has an empty id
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

// HardState is the state that must survive a crash. The core sends nothing that depends on a change before the driver
// has reported the write through Durable.
type HardState struct {
	ClusterID ClusterID
	ID        NodeID
	Inc       Inc
	Boot      uint64 // +1 on each startup, durable before anything is sent
	Term      Term
	Vote      Vote
	Cfg       Configuration
	// Promise is the hash of the first configuration that this node has promised to adopt during the bootstrap (R26.1).
	Promise ClusterID
	Stale   bool // this directory is a stale copy and is never used again (see ErrStaleDir)
	// Statements holds the latest statement of each other member, sorted by id. The slice is never modified.
	Statements []Statement
}

// MessageType is the type of a Message. Zero is invalid.
type MessageType uint8

// The messages of the election.
const (
	MsgPreVote MessageType = iota + 1
	MsgPreVoteResp
	MsgVote
	MsgVoteResp
	MsgHB
	MsgHBAck
	MsgTimeoutNow
	MsgTerm        // answers a message of a lower term: carries the term and the configuration (R2)
	MsgBootProbe   // bootstrap: the smallest id asks for a BootInfo
	MsgBootInfo    // bootstrap: id, incarnation and address of the sender
	MsgBootPropose // bootstrap: a version-1 configuration to promise
	MsgBootPromise // bootstrap: the promise is durable
	MsgJoin        // a node that is not a member, or has no leader, asks to be admitted
	MsgJoinResp    // carries the configuration, and from the leader a token for the next Join
	MsgPing        // probes a member that sent nothing for a while (R16), or carries a statement (R3.4)
	MsgPong
	MsgExitNotice // a run of a node has ended; only the signed notice in it counts (R23)
	MsgStale      // evidence for a run that does not count: its directory is a stale copy (R3.6)
	MsgLeave      // a member asks its leader for a demotion (R16)
	MsgLeaveResp  // the demotion is settled, or refused: Seq has the reason
	MsgRegister   // a member asks its leader to change the register (R27)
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

// Header is part of every message of both layers.
type Header struct {
	ClusterID ClusterID
	From, To  NodeID
	Inc       Inc    // the sender's incarnation
	Boot      uint64 // the sender's boot number
	Session   uint64 // random for each run: two processes on one directory differ in it
	Term      Term   // the sender's term
}

// Message is one message of the election. Its Type determines the fields that count besides the header:
//
//	PreVote      NextTerm, Seq (round), Cfg, ExitNotice     VoteResp  OK, Attachment (of the Hook)
//	PreVoteResp  NextTerm, Seq (round), OK                  Vote      Cfg, TransferOf, ExitNotice
//	HB           Seq, Cfg (nil: unchanged), Attachment (of the Hook)
//	HBAck        Seq, CfgVersion, OK (Reachable is valid), Reachable, Fitness
//	TimeoutNow   -                                          Term      Cfg
//	BootProbe    -                                          BootInfo  Addr, Seq (ticket)
//	BootPropose  Cfg, Seq (ticket), Attachment (number)     BootPromise  Promise, Attachment (number)
//	Join         Addr, Seq (token)                          JoinResp  Cfg, Seq (token)
//	Ping         Seq (session if the sender wants a Pong, or 0), Statement (of the sender)
//	Pong         Seq (of the Ping), OK (the sender still checks its own directory)
//	ExitNotice   ExitNotice
//	Stale        Statement, ExitNotice (both of the receiver), Seq (session of the run that does not count)
//	Leave        CfgVersion, OK (one voter may remain)      LeaveResp OK, Seq (reason)
//	Register     Seq (of the request), Attachment           RegisterResp  Seq (of the Register), Attachment (value)
//
// For tickets and numbers see bootstrap, and for tokens see joinRequest.
//
// The Attachment of an HBAck is the sender's Timing.LeaseDuration: nanoseconds, 8 bytes, big-endian.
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
	// ExitNotice, in a PreVote or Vote, proves that the old leader has exited, so that the receiver need not be sticky
	// any more. The driver has verified its signature.
	ExitNotice *ExitNotice
	// Statement describes the sender, or in MsgStale the receiver. The driver has verified its signature. A message
	// with Cfg also has the first statement of the sender's run, until the receiver has answered that statement. So the
	// receiver can detect a stale copy before it adopts the configuration (R3.9).
	Statement *Statement
}

// Role is a node's part in the current term.
type Role uint8

// The roles. A leader that has not finished its takeover is RoleLeader with Status.TakingOver set.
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

// Status is a snapshot of the core for readers outside of the owner loop.
type Status struct {
	Term         Term
	Vote         Vote
	Role         Role
	TakingOver   bool // leads the term, and its takeover is not done yet
	Transferring bool
	Leader       NodeID // "" if unknown
	Cfg          Configuration
	// DurableCfg is the latest configuration that is durable here. Cfg may be newer, and a crash could lose that one,
	// so a leader counts acknowledgements with DurableCfg (R10).
	DurableCfg Configuration
	ClusterID  ClusterID
	Inc        Inc
	Boot       uint64
	Backoff    int // failures since the last commit; the limits double with each (R6)
	Lease      Lease
	Fitness    Fitness // of this node
	// CheckingDir is set during the startup check, in which the node asks the members whether they remember more than
	// its directory has. During the check the node must not vote or acknowledge data (R3.7).
	CheckingDir bool
}

// Lease is a leader's right to act as the only one. It is a value, so reading it never blocks. A process may be paused
// at any moment. So each reader compares the lease with the clock at the moment of use, and never keeps the result
// (R21).
type Lease struct {
	Valid bool // false: there is no lease, whatever the clock says
	Term  Term
	// Start is the quorum time: a majority has acknowledged a heartbeat that was sent then or later.
	Start Instant
	D     time.Duration // how long the lease lasts from Start
}

// Left returns how long the lease is still valid at now, or 0.
func (l Lease) Left(now Instant) time.Duration {
	if !l.Valid {
		return 0
	}
	return max(l.D-now.SinceMax(l.Start), 0)
}
