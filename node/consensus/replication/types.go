package replication

import (
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// Ref names a block: its height and hash.
type Ref struct {
	Height block.Height
	Hash   block.Hash
}

// String returns "height/first four bytes of the hash".
func (r Ref) String() string { return fmt.Sprintf("%d/%x", r.Height, r.Hash[:4]) }

// Position is the position that a vote reports: the voter's durable chain, up to Tip, is a prefix of the chain of the
// leader of SyncedTerm and reaches at least that term's takeover block. Positions compare by (SyncedTerm, Tip.Height).
type Position struct {
	SyncedTerm core.Term
	Tip        Ref
}

// Less reports whether p is smaller than o.
func (p Position) Less(o Position) bool {
	if p.SyncedTerm != o.SyncedTerm {
		return p.SyncedTerm < o.SyncedTerm
	}
	return p.Tip.Height < o.Tip.Height
}

// MessageType is the kind of a Message. Zero is invalid.
type MessageType uint8

// The messages of the chain layer. Fetch and ReadIndex are requests with an answer, which the driver handles.
const (
	MsgProp      MessageType = iota + 1 // leader -> all: Block, Commit
	MsgAck                              // follower -> leader: everything up to Ref is durable here; Resend
	MsgNack                             // follower -> leader: the block Ref cannot be reproduced here; or only Resend
	MsgCommitted                        // any -> any: the leader of CTerm committed Ref
	MsgProbe                            // leader -> follower: the blocks up to Ref were sent before this message
	msgEnd
)

// String returns the message's name.
func (t MessageType) String() string {
	switch t {
	case MsgProp:
		return "Prop"
	case MsgAck:
		return "Ack"
	case MsgNack:
		return "Nack"
	case MsgCommitted:
		return "Committed"
	case MsgProbe:
		return "Probe"
	case msgEnd:
	}
	return fmt.Sprintf("MessageType(%d)", uint8(t))
}

// Message is a one-way message of the chain layer.
type Message struct {
	Type MessageType
	core.Header
	Ref    Ref
	CTerm  core.Term    // Committed
	Resend bool         // Ack, Nack, Committed: the sender asks for what it lacks
	NoCode bool         // Ack: the sender's program has no code for the block after Ref
	Block  *block.Block // Prop
	Commit Ref          // Prop: newest commit counted in this term, zero for none
	// Signatures are those of the heights up to Ref, the last one that of Ref; a zero signature is missing. The core
	// neither sets nor reads them. It sets Unsigned, which is not sent: the number of these heights whose signatures
	// the receiver probably lacks, and the driver adds (PROTOCOL R12).
	Signatures []block.Signature
	Unsigned   block.Height
}

// MaxSignatures is the most signatures in one message.
const MaxSignatures = 256

// FromLeader reports whether the sender claims to lead the message's term.
func (m Message) FromLeader() bool { return m.Type == MsgProp || m.Type == MsgProbe }

// CommitRecord is a commit with its certificate: the leader of CTerm committed Ref. The certificate is stored for every
// height in [From, Ref.Height], all at or above the term's takeover block. From > Ref.Height means for none.
type CommitRecord struct {
	Ref   Ref
	CTerm core.Term
	From  block.Height
}

// Write is one atomic change of the durable chain. Nil fields are absent.
type Write struct {
	Seq    uint64 // pass it to Chain.Durable when the write is durable
	Cut    *block.Height
	Append []*block.Block
	// Install replaces the chain above genesis by this block, whose state is stored. Synced and Commit are set too, and
	// nothing else.
	Install *block.Block
	// Snapshot is the last argument of InstallSnapshot, nil without Install.
	Snapshot any
	Synced   *core.Term
	Nacked   *core.Term
	Commit   *CommitRecord
	// NoSync allows the write to wait for the next one that needs an fsync.
	NoSync bool
}

// Exec asks for the execution of a block on the state of its parent.
type Exec struct {
	Block *block.Block
}

// Fetch asks a peer for the blocks of its chain from the height From up to To. The driver must call Fetched for every
// Fetch, also when the peer does not answer in time.
type Fetch struct {
	ID   uint64
	Peer core.NodeID
	From block.Height
	To   Ref
	// Within limits the time until the answer begins to arrive. It doubles after each failed election.
	Within time.Duration
}

// Certified is a block in the answer to a Fetch. CTerm is the certificate of its height, 0 for none. Signature is
// zero if the sender has none; it is for the driver, who verifies it.
type Certified struct {
	Block     *block.Block
	CTerm     core.Term
	Signature block.Signature
}

// EventKind is the kind of an Event. Zero is invalid.
type EventKind uint8

// The events of the chain layer.
const (
	EventCommitted EventKind = iota + 1 // Ref and all blocks before it are committed; CTerm
	EventAppended                       // the own chain grew to Ref, which is not durable yet
	EventCut                            // the own chain was cut back to Ref
	EventSynced                         // up to Ref the own chain is a prefix of the chain of CTerm's leader
	EventTakeover                       // this node completed its takeover at Ref
	EventNacked                         // this node cannot reproduce Ref and sends a Nack
	EventAlarm                          // an operator must investigate; Detail
	EventTip                            // this leader can build the next block on Ref
	// the missing blocks are back or were replaced; CTerm is the synced term
	EventRepaired
	EventSnapshotInstalled // the own chain consists of Ref, which the leader of CTerm committed
	// the takeover continues without Ref, a voter's tip, because its blocks do not arrive
	EventVoterChainSkipped
	EventPruned // Peer has pruned the blocks below Ref.Height, which this node lacks
	// Ref is committed, and this node cannot reproduce it: only a snapshot lets it go on
	EventNotReproduced
)

// String returns the name of the event in logs.
func (k EventKind) String() string {
	names := [...]string{
		EventCommitted: "committed", EventAppended: "appended", EventCut: "cut", EventSynced: "synced",
		EventTakeover: "takeover", EventNacked: "nacked", EventAlarm: "alarm", EventTip: "tip",
		EventRepaired:          "repaired",
		EventSnapshotInstalled: "snapshot_installed",
		EventVoterChainSkipped: "voter_chain_skipped", EventPruned: "pruned",
		EventNotReproduced: "not_reproduced",
	}
	if k > 0 && int(k) < len(names) {
		return names[k]
	}
	return fmt.Sprintf("EventKind(%d)", uint8(k))
}

// Event informs the driver about a change.
type Event struct {
	Kind   EventKind
	Ref    Ref
	CTerm  core.Term
	Peer   core.NodeID
	Detail string
}

// Ready holds the actions that the driver must take: pass Writes in order to the store, send Messages, start Execs and
// Fetches. No message depends on a write that is not durable.
type Ready struct {
	Writes   []Write
	Messages []Message
	Execs    []Exec
	Fetches  []Fetch
	Events   []Event
}

// View is what the rest of a node sees of its election and its chain. The driver publishes a new View after each step
// that changes one of the fields. A published View is never changed.
type View struct {
	Term core.Term
	Role core.Role
	// Leader is the id of the leader, "" while none is known. A node that was elected names itself before it leads.
	Leader string
	// Leading means that this node leads: its takeover is done.
	Leading bool
	// TakeoverAcked means that a majority has acknowledged this node's takeover.
	TakeoverAcked bool
	// MayActivate means that this leader may build the first block of another code version (PROTOCOL U9).
	MayActivate bool
	// Tip is the newest block of this node's chain, final or not.
	Tip Ref
	// LeaderHeight is the newest committed height that the leader is known to have.
	LeaderHeight block.Height
	// Members is the number of members in the configuration.
	Members int
}

// minBandwidth is the slowest link between two members for which the time limits are made, in bytes a second.
const minBandwidth = 256 << 10

// TransferTime returns how long so many bytes may take to reach another member. The time limits of the watchdog, of
// resending and of forwarding include it.
func TransferTime(bytes int) time.Duration { return time.Duration(bytes) * time.Second / minBandwidth }
