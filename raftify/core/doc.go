// Package core implements one node's part of the election protocol. The protocol elects at most one leader per term
// among three or five voters, gives that leader a lease, and manages the cluster's membership, all without a log.
//
// [Core] is a plain state machine with no goroutines, locks, clocks, I/O or logging. A driver, such as package
// raftify/driver, passes it the time, incoming messages and completed writes, and performs the work that [Core.Ready]
// returns.
//
// Numbers such as R4 and I1 refer to the rules and invariants in ../PROTOCOL.md.
//
// # Differences from Raft
//
// There is no log, so voters compare configurations instead of logs, and a node whose data is outdated can win. To make
// up for that, each vote carries a report that describes the voter's data. The winner adopts the most up-to-date data
// among the nodes that voted for it before it acts as the leader. This phase is called the takeover.
//
// Membership changes are not log entries either. Each [Configuration] has a version, any node may pass a configuration
// on, and the receiver adopts it if its version is greater than the receiver's own.
//
// Raft assumes that a node never loses what it has written to disk. This package does not. It detects that a node has a
// new, empty data directory, and it detects most directories that were restored from a backup.
//
// # Terms
//
//   - An incarnation ([Inc]) identifies one data directory. A node that loses its disk keeps its id, but gets a new
//     incarnation.
//   - A run is one execution of a node's process, from start to exit. It is identified by a boot number, which
//     increases with each start, and a session, which is a random number.
//   - A stale copy is a data directory that was restored or copied, and lacks state that its node has already reported
//     to others ([ErrStaleDir]).
//   - A node is sticky while it refuses to vote because it has recently heard from the leader ([Core.isSticky]).
//   - A configuration is settled once a majority of its voters has confirmed, in the leader's term, that it has stored
//     the configuration and all committed data ([Core.checkSettled]).
//   - The register is a small application-defined value that is replicated as part of the configuration
//     ([ChangeRegister]).
//
// # Where to start
//
// An election starts in vote.go, and continues with the takeover at [Core.maybeBecomeLeader]. tick.go contains the
// timeouts that trigger it, and step.go decides which messages are accepted. leader.go implements heartbeats and the
// lease. ready.go holds messages back until the state that they report is durable. quorum.go defines a majority.
//
// Core sends the messages and changes the hard state. It leaves several decisions to types that own their state, take
// values as input and never call back into it:
//
//   - [ackTracker] derives the leader's quorum and lease from the acknowledgements of its heartbeats.
//   - [leaderContact] determines how long a follower is sticky.
//   - [autopilot] proposes membership changes, and [reachability] tracks which members this node hears from.
//   - [staleDetector] and [startupCheck] detect stale copies.
//
// # Guarantees
//
//   - Each term has at most one leader, regardless of clocks, network faults and crashes (I1).
//   - Two leases are never valid at the same instant, provided that no clock runs faster or slower than true time by
//     more than [Timing.Drift], and that two copies of a data directory never run at the same time (I15).
//   - If one node stays connected to a majority in both directions, a leader is elected within 10 times
//     [Timing.MinElection] (I14). If all nodes have just started and a member is missing, add [Timing.ColdStart]
//     (R3.7).
//
// The core does not replicate blocks. An application that replicates data provides a [Hook]. The core calls the hook
// synchronously, and the hook responds by queuing a [Command].
//
// # States
//
// After each heartbeat, a voter is sticky for [Timing.MinElection]: it refuses pre-votes and votes to other candidates.
// The leader's lease depends on this.
//
//	              timeout (R4)              majority of pre-votes, not sticky (R6)
//	+----------+ ------------> +---------------+ ------------------> +-----------+
//	| follower |               | pre-candidate |                     | candidate |--+ time limit reached:
//	+----------+ <------------ +---------------+ <------------------ +-----------+<-+ pre-candidate again,
//	  ^  ^   |     heartbeat, vote given, higher term                  |              the limit doubles
//	  |  |   |                                                         | majority of votes
//	  |  |   +------- TimeoutNow: no pre-vote (R22) -----------------> |
//	  |  |                                                             v
//	  |  |  no progress, another configuration, higher term     +-------------+
//	  |  +------------------------------------------------------| leader,     |
//	  |                                                         | taking over |
//	  |     no quorum (R18), failed transfer (R22),             +-------------+
//	  |     higher term, CmdStepDown                                   | configuration (T, ver) is durable,
//	  |                                                                v then CmdTakeoverDone
//	  |                                                         +-------------+
//	  +---------------------------------------------------------| leader      |
//	                                                            +-------------+
//
// A node that is not a voter in its own configuration is a learner. It responds to messages, but never campaigns.
//
// # Durable state
//
// [HardState] contains everything that must survive a crash. A node always restarts as a follower or a learner. It may
// have acknowledged a heartbeat just before the restart, and the leader's lease may depend on that acknowledgement, so
// it refuses votes for [Timing.MinElection] after it starts (R4).
//
// # What a driver must do
//
//   - Increment [HardState.Boot] and make it durable before calling [New]. Other nodes use this number to tell the runs
//     of this node apart.
//   - Write each [Ready.HardState] in the order of [Ready.Seq], in the same queue as the application's writes, and call
//     [Core.Durable] after the fsync. [Ready.Messages] can be sent immediately, because the core holds back every
//     message that depends on an unfinished write.
//   - Queue [Ready.HardState] before any application write that results from a later step. Otherwise the application
//     could acknowledge data in a term that this node forgets in a crash (R1).
//   - Publish [Core.Status], which includes the lease, before sending the messages from the same step. [MsgTimeoutNow]
//     lets another node win immediately, so readers must see first that the lease has ended (R22).
//   - Read the time for [Core.Step] after the message has arrived, and the time for [Core.Tick] before anything is
//     sent. Otherwise a follower's stickiness could start earlier than the lease that it protects, and so end earlier
//     too (R21).
//   - Call [Core.Tick] at least four times per heartbeat interval, or after the delay that [Core.NextTick] returns. If
//     [Core.WasStalled] returns true, call [Core.Stalled] first.
//   - Verify signatures. Remove an [ExitNotice] or a [Statement] from a message unless it was signed by the node that
//     it names.
//
// # Limits
//
// Members are assumed not to be Byzantine. The core detects a restored data directory only if a reachable member
// remembers a later state of that directory (R3). An operator must intervene if the node with the smallest id loses its
// disk during the bootstrap, after other nodes have adopted the first configuration.
//
// Mutation tests disable individual rules in a copy of this package; see node/test/mutants. [Core.Clone] lets tests
// explore all possible orders of events.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package core
