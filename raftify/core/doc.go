// Package core is the election protocol of one node: one leader a term among three or five voters, a lease for that
// leader, and the membership of the cluster, all without a log. It is a plain state machine with no goroutines, locks,
// clocks, I/O or logging. A driver (package raftify) passes it time, messages and completed writes, and carries out
// what Ready returns.
//
// The rules (R1...) and invariants (I1...) in the comments are those of ../PROTOCOL.md, which also lists the messages.
//
// # Promise
//
// At most one node leads a term (I1), whatever clocks, networks and crashes do. At no instant are two leases valid
// (I15), as long as no clock of the cluster is faster or slower than true time by more than Timing.Drift. If one node
// stays connected both ways to a majority, a leader is elected within 10 MinElection (I14).
//
// The core knows nothing of blocks. An application that replicates data registers a Hook. The core calls it inline, and
// the application answers with Commands.
//
// # States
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
// A node that is no voter of its configuration is a learner: it answers messages and never campaigns.
//
// # Durable state
//
// HardState holds the cluster id, id, incarnation, boot number, term, vote, configuration, bootstrap promise, and the
// newest statement of each other member. After a restart a node is a follower of its term. It is sticky to an unknown
// leader for MinElection (R4), because it may have acknowledged a heartbeat before the restart.
//
// # What a driver must do
//
//   - Raise Boot and make it durable before New.
//   - Make each HardState durable in the order of Seq, in one queue with the application's writes, then call Durable.
//     The Messages of a Ready may leave at once: the core holds back those that assert more than is durable.
//   - Queue the HardState of a Ready before the application queues anything of a later step.
//   - Publish Status with its Lease before the Messages of the same step leave. A leadership transfer gives up the
//     lease before it sends TimeoutNow (R22).
//   - Read the clocks after a message was received for Step, and before anything is sent for Tick. A follower's
//     stickiness must not begin before the heartbeat was sent.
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
