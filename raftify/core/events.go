package core

import "fmt"

// EventKind is the type of an Event. Zero is invalid.
type EventKind uint8

// The events that a driver logs and a checker reads.
const (
	EventTerm        EventKind = iota + 1 // the term or the vote changed
	EventRole                             // Role changed
	EventLeader                           // Leader became known or unknown
	EventElected                          // this node won the election; its takeover begins
	EventLeading                          // the takeover is done
	EventStepDown                         // Detail has the reason
	EventConfig                           // another configuration was adopted or installed
	EventVoteGranted                      // this node's vote for Peer
	EventVoteRefused                      // Detail has the reason
	// EventAlarm needs an operator's attention. Detail has the text. If Peer is set, its run Seq is the cause.
	EventAlarm
	EventRound        // a majority acknowledged heartbeat round Seq (R20)
	EventBootstrapped // the first configuration was adopted by the bootstrap
	EventTransfer     // a leadership transfer began, to or from Peer, or was cancelled (Detail)
	// EventReconfigured: this leader installed Cfg. Peer is the member that changed, and Detail the kind of change.
	EventReconfigured
	EventJoined      // the first configuration was adopted, as a learner
	EventJoinRefused // Peer must not join; Detail has the reason
	EventExitNotice  // an exit notice for run Seq of Peer was accepted (R23)
	EventSuspected   // the host of the leader, Peer, refused a connection (R23)
	// EventLeave: the leader, Peer, answered this node's Leave. Detail has the reason of a refusal.
	EventLeave
	EventFitness // this node's fitness to lead changed; Detail has the new one
	// EventStale: this directory is durably marked as a stale copy, and is not used any more. Detail has the reason.
	EventStale
	// EventRegister: this node installed or adopted Cfg, in which only the register has changed.
	EventRegister
	// EventAwaitsMembers: the startup check takes longer than MinElection, because the members in Detail have not
	// answered (R3.7).
	EventAwaitsMembers
	// EventBootstrapRefused: this node takes no part in a bootstrap, because Peer is in a cluster already. Detail has
	// advice for the operator.
	EventBootstrapRefused
)

var eventNames = [...]string{
	EventTerm: "term", EventRole: "role", EventLeader: "leader", EventElected: "elected",
	EventLeading: "leading", EventStepDown: "step_down", EventConfig: "config", EventVoteGranted: "vote_granted",
	EventVoteRefused: "vote_refused", EventAlarm: "alarm", EventRound: "round",
	EventBootstrapped: "bootstrapped", EventTransfer: "transfer",
	EventReconfigured: "reconfigured", EventJoined: "joined", EventJoinRefused: "join_refused",
	EventExitNotice: "exited", EventSuspected: "suspected",
	EventFitness: "fitness", EventLeave: "leave", EventStale: "stale", EventRegister: "register",
	EventAwaitsMembers: "awaits_members", EventBootstrapRefused: "bootstrap_refused",
}

// String returns the name for logs.
func (k EventKind) String() string {
	if int(k) < len(eventNames) && k > 0 {
		return eventNames[k]
	}
	return fmt.Sprintf("EventKind(%d)", uint8(k))
}

// Event reports something to the driver. The core neither logs nor waits.
type Event struct {
	Kind   EventKind
	Term   Term
	Role   Role
	Peer   NodeID
	Seq    uint64
	Cfg    ConfigVersion
	Detail string
}

// invariant panics if this package's own code has broken a promise. It never judges input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("raftify/core: invariant broken: "+format, args...))
	}
}
