// Package core is the election protocol of one node: one leader a term among three or five voters, a lease for that
// leader, and the membership of the cluster, all without a log. It is a plain state machine with no goroutines, locks,
// clocks, I/O or logging. A driver (package raftify) passes it time, messages and completed writes, and carries out
// what Ready returns.
//
// A comment gives the reason for what the code does, and then the number of the rule (R1...) or invariant (I1...) in
// ../PROTOCOL.md. That document also lists the messages and the tests of each rule.
//
// # Differences from Raft
//
// There is no log here, so voters compare configurations instead of logs. A node with outdated data can therefore win.
// Each vote carries a report of the voter's data, and the winner adopts the best data of its majority before it acts as
// the leader. This phase is the takeover.
//
// The members are not log entries either. A configuration has a version, the greater version wins, and any node may
// pass it on.
//
// Raft assumes that a disk never forgets. This package does not: it tells the data directories of a node apart by their
// incarnation, and it detects most directories that were restored from a backup.
//
// # Where to start
//
// An election is in vote.go, and continues with the takeover at Core.maybeBecomeLeader. tick.go has the timeouts that
// start it, and step.go decides which messages count. leader.go has heartbeats and the lease. ready.go holds messages
// back until the state that they report is durable.
//
// # Promise
//
// At most one node leads a term (I1), whatever clocks, networks and crashes do. At no instant are two leases valid
// (I15), as long as no clock of the cluster is faster or slower than true time by more than Timing.Drift. If one node
// stays connected both ways to a majority, a leader is elected within 10 MinElection (I14). A cold start with a missing
// member takes 10 MinElection more (R3.7).
//
// The core does not deal with blocks. An application that replicates data registers a Hook. The core calls the Hook
// inline, and the application answers with Commands.
//
// # States
//
// A voter is sticky for MinElection after a heartbeat: it refuses pre-votes and votes to other candidates. The leader's
// lease rests on that.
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
// A node that is not a voter of its configuration is a learner: it answers messages and never campaigns.
//
// # Durable state
//
// HardState holds the cluster id, id, incarnation, boot number, term, vote, configuration, bootstrap promise, and the
// latest statement of each other member. After a restart a node is a follower of its term. It may have acknowledged a
// heartbeat just before the restart, and a lease may rest on that. So it refuses votes for MinElection (R4).
//
// # What a driver must do
//
//   - Raise Boot and make it durable before New. Other nodes tell the runs of this node apart by that number.
//   - Make each HardState durable in the order of Seq, in one queue with the application's writes, then call Durable.
//     The Messages of a Ready may leave at once: the core holds back those that assert more than is durable.
//   - Queue the HardState of a Ready before the application queues anything of a later step. Otherwise the application
//     could acknowledge data of a term that a crash makes this node forget (R1).
//   - Publish Status with its Lease before the Messages of the same step leave. TimeoutNow lets another node win at
//     once, so readers must see first that the lease has ended (R22).
//   - Read the clocks after a message was received for Step, and before anything is sent for Tick. Otherwise a
//     follower's stickiness could begin, and so end, earlier than the lease that it protects (R21).
//   - Call Tick at least every quarter of a heartbeat, or after NextTick. If WasStalled, call Stalled before Tick.
//   - Verify signatures. Remove an ExitNotice or a Statement from a message if the node that it names did not sign it.
//
// # Limits
//
// Members are not Byzantine. The core detects a data directory that was restored from a backup only if a member that
// can be reached remembers more than the directory has (R3). If the smallest id loses its disk during the bootstrap,
// after others have adopted version 1, an operator has to help.
//
// Mutation tests switch off single rules in a copy of this package, see scripts/mutants. Clone is for exploration.
package core
