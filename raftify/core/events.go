package core

import "fmt"

// EventKind is the type of an [Event]. Zero is invalid.
type EventKind uint8

// The kinds of events. A driver logs them, and the test checkers use them to verify invariants.
const (
	EventTerm        EventKind = iota + 1 // this node advanced to a higher term
	EventRole                             // this node started or abandoned a pre-vote or an election
	EventLeader                           // this node learned that [Event.Peer] is the leader, or forgot its leader
	EventElected                          // this node won the election, and must adopt its voters' latest data
	EventLeading                          // this node adopted its voters' latest data, and now acts as the leader
	EventStepDown                         // this node stopped leading; [Event.Detail] gives the reason
	EventConfig                           // this node adopted or installed the configuration version [Event.Cfg]
	EventVoteGranted                      // this node voted for [Event.Peer]
	EventVoteRefused                      // this node refused a vote or pre-vote; [Event.Detail] gives the reason
	// EventAlarm reports a problem that needs an operator's attention, described in [Event.Detail]. If a particular
	// node triggered the alarm, [Event.Peer] is its id, and [Event.Seq] is its boot number or 0.
	EventAlarm
	EventRound        // a majority acknowledged heartbeat [Event.Seq]; see [Core.RequestRound] (R20)
	EventBootstrapped // this node adopted the first configuration of a cluster that it helped to form
	EventTransfer     // a leadership transfer to or from [Event.Peer] started, or a transfer was cancelled
	// EventReconfigured reports that this leader installed a membership change, with the version [Event.Cfg].
	// [Event.Peer] is the affected node, and [Event.Detail] is the kind of change.
	EventReconfigured
	EventJoined      // this node joined an existing cluster as a learner
	EventJoinRefused // this leader refused to let [Event.Peer] join; [Event.Detail] gives the reason
	EventExitNotice  // this node learned that the process of [Event.Peer] with boot number [Event.Seq] exited (R23)
	EventSuspected   // the host of the leader, [Event.Peer], refused a connection (R23)
	// EventLeave reports that the leader, [Event.Peer], responded to [Core.Leave]. If it refused the request,
	// [Event.Detail] gives the reason.
	EventLeave
	EventFitness // this node's [Fitness] changed; [Event.Detail] is the new value
	// EventStale reports that this node's data directory has been durably marked as unusable (see [ErrStaleDir]).
	// [Event.Detail] says what the directory is missing.
	EventStale
	// EventRegister reports that this node installed or adopted a configuration in which only [Configuration.Register]
	// has changed. [Event.Cfg] is its version.
	EventRegister
	// EventAwaitsMembers reports that this node cannot vote yet, because it has waited longer than [Timing.MinElection]
	// for the members to confirm that its data directory is up to date (see [startupCheck]). [Event.Detail] lists the
	// members that have not responded (R3.7).
	EventAwaitsMembers
	// EventBootstrapRefused reports that this node will not help to form a new cluster, because [Event.Peer] already
	// belongs to one. [Event.Detail] explains this to the operator.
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

// Event tells the driver about something that happened in the core, which does no logging of its own. The meaning of
// the fields depends on the [EventKind].
type Event struct {
	Kind   EventKind
	Term   Term
	Role   Role
	Peer   NodeID
	Seq    uint64
	Cfg    ConfigVersion
	Detail string
}

// invariant panics unless ok is true. Use it only to detect bugs in our own code, never to validate input.
func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("raftify/core: invariant broken: "+format, args...))
	}
}
