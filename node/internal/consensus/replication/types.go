package replication

import (
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

// Ref identifies a block by its height and hash.
type Ref struct {
	Height block.Height
	Hash   block.Hash
}

// String returns the height and the first four bytes of the hash, for example "42/9f86d081".
func (r Ref) String() string { return fmt.Sprintf("%d/%x", r.Height, r.Hash[:4]) }

// Position describes how up to date a node's chain is, like the term and index of the last log entry in Raft. Each vote
// reports the voter's position, and the winner of the election adopts the chain with the greatest position.
type Position struct {
	// SyncedTerm is the term of the latest leader whose chain this node has adopted. The node's chain is a prefix of
	// that leader's chain, and includes at least the blocks that the leader inherited from earlier terms.
	//
	// It is not the term in which the tip was built. For example, if the leader of term 5 has proposed nothing yet, a
	// follower that adopts its chain has synced term 5, although all the blocks are from earlier terms.
	SyncedTerm core.Term
	Tip        Ref
}

// Less reports whether p is less up to date than o.
//
// The synced terms are compared first. A chain that is synced to a later term contains every block that was committed
// in earlier terms, whereas a longer chain from an earlier term may end in abandoned blocks. If the synced terms are
// equal, the heights decide, because the shorter chain is then a prefix of the longer chain.
func (p Position) Less(o Position) bool {
	if p.SyncedTerm != o.SyncedTerm {
		return p.SyncedTerm < o.SyncedTerm
	}
	return p.Tip.Height < o.Tip.Height
}

// MessageType is the kind of a [Message]. Zero is invalid.
type MessageType uint8

// The types of one-way replication messages. Requests that need a response, such as a [Fetch], are handled by the
// driver instead.
const (
	// MsgProp proposes a block. The leader sends it to its followers.
	MsgProp MessageType = iota + 1
	// MsgAck tells the leader that the follower has durably stored the leader's chain up to [Message.Ref].
	MsgAck
	// MsgNack tells the leader that the follower refuses block [Message.Ref], because executing it did not produce the
	// state root in its header.
	MsgNack
	// MsgCommitted announces that the leader of [Message.CTerm] has committed block [Message.Ref]. Any node may send
	// it.
	MsgCommitted
	// MsgProbe tells a follower that the leader has sent all blocks up to [Message.Ref], so that the follower can
	// detect lost blocks.
	MsgProbe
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

// Message is a one-way replication message between two nodes.
type Message struct {
	Type MessageType
	core.Header
	Ref Ref
	// CTerm, in a [MsgCommitted], is the term of the leader that committed the block.
	CTerm core.Term
	// Resend turns the message into a request. In a [MsgAck], it asks the leader to send the unacknowledged blocks
	// again. In a [MsgCommitted], it asks the receiver to forward any commits above [Message.Ref].
	Resend bool
	// NoCode, in a [MsgAck], means that the sender's binary lacks the application version that is needed to execute the
	// next block.
	NoCode bool
	// Block, in a [MsgProp], is the proposed block.
	Block *block.Block
	// Commit, in a [MsgProp], is the latest block that the leader has committed in its term, or zero if there is none.
	Commit Ref
	// Signatures contains the signatures of consecutive blocks, ending with block [Message.Ref]. A zero entry means
	// that the signature is missing. Only the driver sets and reads this field; [Chain] never handles signatures.
	Signatures []block.Signature
	// Unsigned is the number of blocks, ending with [Message.Ref], whose signatures the receiver probably lacks. It
	// tells the driver how many signatures to put in [Message.Signatures]. It is not transmitted.
	Unsigned block.Height
}

// MaxSignatures is the maximum number of signatures in one message.
const MaxSignatures = 256

// FromLeader reports whether m has a type that only a leader sends.
func (m Message) FromLeader() bool { return m.Type == MsgProp || m.Type == MsgProbe }

// CommitRecord is a commit certificate. It states that a leader has received acknowledgements for a block from a
// majority, which commits that block and all blocks before it. The certificate is not signed, because cluster members
// trust each other.
type CommitRecord struct {
	Ref Ref
	// CTerm is the term of the leader that counted the majority. For example, if a block is proposed in term 3,
	// committed in term 5 and passed on to another node in term 7, CTerm is 5.
	//
	// The distinction matters because a node that catches up from the certificate uses CTerm as its
	// [Position.SyncedTerm]. With a wrong term, an election winner could adopt this node's chain instead of a chain
	// that contains more committed blocks (R11). The field is unrelated to [core.ConfigVersion.CTerm].
	CTerm core.Term
	// From is the first height for which the store records this commit. A peer that later fetches any block from this
	// height up to [CommitRecord.Ref] is told that [CommitRecord.CTerm] committed it.
	//
	// In a [Write], From must not be above [CommitRecord.Ref]. In [Options.Commit], a From above that block means that
	// the store has no record of which term committed it.
	//
	// From is never below the takeover block, the last block that the committing leader inherited from earlier terms. A
	// node that caught up to a lower block would claim to have adopted that leader's chain, although it may still lack
	// blocks that were committed in earlier terms.
	From block.Height
}

// Write is one atomic change to the stored chain. Nil fields leave the corresponding data unchanged.
type Write struct {
	Seq    uint64        // pass to [Chain.Durable] once the write is durable
	Cut    *block.Height // delete the blocks above this height before appending
	Append []*block.Block
	// Install is the block of a snapshot, which replaces the whole chain except for genesis. The driver has already
	// stored the state after that block. Such a write also sets [Write.Synced] and [Write.Commit], and leaves
	// [Write.Cut] and [Write.Append] nil.
	Install *block.Block
	// Snapshot is the opaque value that the driver passed to [Chain.InstallSnapshot]. It is set only together with
	// [Write.Install].
	Snapshot any
	Synced   *core.Term // the new [Position.SyncedTerm]
	Commit   *CommitRecord
	// NoSync lets the store skip the fsync. The write then becomes durable together with the next fsynced write.
	NoSync bool
}

// Exec asks the driver to execute a block on top of its parent's state. The driver reports the outcome through
// [Chain.Executed] or [Chain.NotExecuted].
type Exec struct {
	Block *block.Block
}

// Fetch asks the driver to request blocks from a peer, starting at height [Fetch.From] and leading up to block
// [Fetch.To]. The driver must call [Chain.Fetched] for every Fetch, even if the peer does not respond in time.
type Fetch struct {
	ID   uint64
	Peer core.NodeID
	From block.Height
	To   Ref
	// Within is how long to wait for the response to start arriving. It doubles after each failed attempt to lead, so
	// that a new leader can eventually fetch its missing blocks even over a slow link.
	Within time.Duration
}

// CertifiedBlock is a block in the response to a [Fetch], together with what the sender knows about its commit.
type CertifiedBlock struct {
	Block     *block.Block
	CTerm     core.Term       // the term of the leader that committed the block, or 0 if unknown or uncommitted
	Signature block.Signature // zero if the sender has none; verified by the driver and ignored by [Chain]
}

// EventKind is the kind of an [Event]. Zero is invalid.
type EventKind uint8

// The kinds of events that a [Chain] reports to its driver.
const (
	// EventCommitted means that the leader of [Event.CTerm] has committed block [Event.Ref] and all blocks before it.
	// On that leader, [Event.Peer] is the member whose acknowledgement completed the majority. It is the leader itself
	// if its own write was the last to become durable.
	EventCommitted EventKind = iota + 1
	// EventAppended means that block [Event.Ref] was appended to the local chain. It is not durable yet.
	EventAppended
	// EventCut means that the local chain was truncated, and now ends at [Event.Ref].
	EventCut
	// EventSynced means that this node has adopted the chain of the leader of [Event.CTerm], up to [Event.Ref].
	EventSynced
	// EventTakeover means that this node, having won an election, has finished adopting the most up-to-date chain of
	// its voters and now leads. [Event.Ref] is its tip.
	EventTakeover
	// EventNacked means that this node refuses the leader's block [Event.Ref], because it computed a different state
	// root.
	EventNacked
	// EventAlarm reports a problem that an operator must investigate. [Event.Detail] describes it.
	EventAlarm
	// EventTip invites this node, as the leader, to build the next block on top of [Event.Ref].
	EventTip
	// EventRepaired means that the acknowledged blocks that the disk had lost have been fetched again, or have been
	// replaced by a later leader's chain. [Event.Ref] and [Event.CTerm] are the new durable [Position].
	EventRepaired
	// EventSnapshotInstalled means that the local chain was replaced with a snapshot at block [Event.Ref], which the
	// leader of [Event.CTerm] committed.
	EventSnapshotInstalled
	// EventVoterChainSkipped means that this node, having won an election, could not fetch the voter's chain that ends
	// at [Event.Ref]. It adopts the best chain of a majority that excludes that voter instead.
	EventVoterChainSkipped
	// EventPruned means that a fetch failed because [Event.Peer] has pruned the blocks that this node needs next. The
	// height in [Event.Ref] is the lowest that the peer still serves.
	EventPruned
	// EventNotReproduced means that block [Event.Ref] is committed, but this node computes a different state root for
	// it. If the mismatch persists, the node can get past the block only by installing a snapshot.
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

// Event notifies the driver of a change. Each [EventKind] describes the fields that it uses.
type Event struct {
	Kind   EventKind
	Ref    Ref
	CTerm  core.Term
	Peer   core.NodeID
	Detail string
}

// Ready contains the actions that the driver must perform: pass the writes to the store in order, send the messages,
// start the executions and fetches, and handle the events.
//
// The driver may send the messages before the writes are durable. A message that depends on a write, such as an
// acknowledgement, is not produced until the driver has called [Chain.Durable] for that write.
type Ready struct {
	Writes   []Write
	Messages []Message
	Execs    []Exec
	Fetches  []Fetch
	Events   []Event
}

// View is a summary of the election and replication state for the rest of the node. The driver publishes a new View
// after each step that changes one of its fields, and never modifies a published View.
type View struct {
	Term core.Term
	Role core.Role
	// Leader is the ID of the leader, or "" if none is known. It is set as soon as a node wins an election, even if
	// that node is still fetching blocks and cannot propose yet.
	Leader string
	// Leading means that this node is the leader and has completed its takeover: it has adopted the most up-to-date
	// chain of its voters, and can propose blocks.
	Leading bool
	// LeaderServes means that the leader, which may be another node, has completed its takeover.
	LeaderServes bool
	// TakeoverAcked means that this node is the leader, and that a majority has adopted its chain. See
	// [Chain.TakeoverAcked].
	TakeoverAcked bool
	// MayActivate means that this leader may build the first block of a new application version, because enough voters
	// can execute that version. See [Chain.MayActivate].
	MayActivate bool
	// Tip is the latest block in this node's chain. It may not be durable or committed yet.
	Tip Ref
	// LeaderHeight is the latest committed height that the leader is known to have.
	LeaderHeight block.Height
	// Members is the number of members in the configuration.
	Members int
}

// minBandwidth is the lowest bandwidth between two members that the timeouts allow for, in bytes per second.
const minBandwidth = 256 << 10

// TransferTime returns how long it takes to send the given number of bytes over the slowest supported link. Timeouts
// add this time so that a large message on a slow link is not mistaken for a failure.
func TransferTime(bytes int) time.Duration { return time.Duration(bytes) * time.Second / minBandwidth }
