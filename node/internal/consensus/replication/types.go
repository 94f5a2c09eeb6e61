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

// Position describes a node's chain, and decides which chain a new leader adopts. It takes the place of Raft's pair of
// last log term and last log index.
type Position struct {
	// SyncedTerm is the latest term whose leader's chain this node has adopted. The node's chain is a prefix of that
	// leader's chain, and reaches at least its takeover block.
	//
	// This is not the term in which Tip was built. A node that adopts a new leader's chain gets that leader's term,
	// even if all the blocks are older.
	SyncedTerm core.Term
	Tip        Ref
}

// Less reports whether p is smaller than o. The synced term decides first: a chain of a later term has every block that
// was committed in earlier terms, while a longer chain of an earlier term may end in blocks that were abandoned. Within
// one term, the shorter chain is a prefix of the longer one.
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
	MsgAck                              // follower -> leader: everything up to Ref is durable here
	MsgNack                             // follower -> leader: the block Ref cannot be reproduced here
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
	CTerm  core.Term    // Committed: the term whose leader counted the commit
	Resend bool         // Ack, Nack, Committed: the sender asks for the blocks or certificates that it lacks
	NoCode bool         // Ack: the sender's program has no code for the block after Ref
	Block  *block.Block // Prop
	Commit Ref          // Prop: latest commit counted in this term, zero for none
	// Signatures are those of the heights up to Ref, the last one that of Ref. A zero signature is missing. The driver
	// sets and reads them; the core never handles a signature (R12).
	Signatures []block.Signature
	// Unsigned is not sent. With it the core asks the driver to attach the signatures of so many heights up to Ref,
	// because the receiver probably lacks them.
	Unsigned block.Height
}

// MaxSignatures is the most signatures in one message.
const MaxSignatures = 256

// FromLeader reports whether the sender claims to lead the message's term.
func (m Message) FromLeader() bool { return m.Type == MsgProp || m.Type == MsgProbe }

// CommitRecord is a commit certificate: the statement that the leader of CTerm has counted a majority for Ref. It
// carries no cryptographic proof, because members trust each other.
//
// A node that applies the certificate takes CTerm as its synced term. So CTerm must be the term that counted the
// commit, not the term of the block or of the message, and the certificate is valid only at or above that term's
// takeover block (R11). It is stored for the heights from From to Ref.Height, and for none if From is greater.
type CommitRecord struct {
	Ref   Ref
	CTerm core.Term // unrelated to the CTerm of a core.ConfigVersion
	From  block.Height
}

// Write is one atomic change of the durable chain. Nil fields are absent.
type Write struct {
	Seq    uint64        // pass it to Chain.Durable when the write is durable
	Cut    *block.Height // drop the blocks above this height, before Append
	Append []*block.Block
	// Install replaces the chain above genesis by this block, whose state is stored. Synced and Commit are set too, and
	// nothing else.
	Install *block.Block
	// Snapshot is the last argument of InstallSnapshot, nil without Install.
	Snapshot any
	Synced   *core.Term // the new synced term
	Nacked   *core.Term // the term in which this node has refused a block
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
	// Within limits the time until the answer begins to arrive. It doubles after each failed election, so that a
	// takeover also succeeds over a slow link.
	Within time.Duration
}

// CertifiedBlock is a block in the answer to a Fetch. CTerm is the term of its certificate, 0 for none. Signature is
// zero if the sender has none. The core ignores it, and the driver verifies it.
type CertifiedBlock struct {
	Block     *block.Block
	CTerm     core.Term
	Signature block.Signature
}

// EventKind is the kind of an Event. Zero is invalid.
type EventKind uint8

// The events of the chain layer.
const (
	EventCommitted EventKind = iota + 1 // Ref and all blocks before it are committed; CTerm
	EventAppended                       // the local chain grew to Ref, which is not durable yet
	EventCut                            // the local chain was cut back to Ref
	EventSynced                         // up to Ref the local chain is a prefix of the chain of CTerm's leader
	EventTakeover                       // this node completed its takeover at Ref
	EventNacked                         // this node cannot reproduce Ref and sends a Nack
	EventAlarm                          // an operator must investigate; Detail
	EventTip                            // this leader can build the next block on Ref
	// the missing blocks are back or were replaced; CTerm is the synced term
	EventRepaired
	EventSnapshotInstalled // the local chain consists of Ref, which the leader of CTerm committed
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
// Fetches. The messages need not wait for the writes, because the core holds back every message that promises
// durability until [Chain.Durable].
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
	// Leader is the ID of the leader, or "" if none is known. It is set as soon as a node wins an election, even if
	// that node has not finished its takeover yet.
	Leader string
	// Leading means that this node leads: its takeover is done.
	Leading bool
	// TakeoverAcked means that a majority has acknowledged this node's takeover.
	TakeoverAcked bool
	// MayActivate means that this leader may build the first block of another code version, because enough voters have
	// that code (U9).
	MayActivate bool
	// Tip is the latest block of this node's chain, final or not.
	Tip Ref
	// LeaderHeight is the latest committed height that the leader is known to have.
	LeaderHeight block.Height
	// Members is the number of members in the configuration.
	Members int
}

// minBandwidth is the slowest link between two members for which the time limits are made, in bytes a second.
const minBandwidth = 256 << 10

// TransferTime returns how long so many bytes may take to reach another member. The time limits of the watchdog, of
// resending and of forwarding include it.
func TransferTime(bytes int) time.Duration { return time.Duration(bytes) * time.Second / minBandwidth }
