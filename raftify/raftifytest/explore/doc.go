// Package explore checks the election exhaustively: it tries everything that can happen to a few nodes within stated
// bounds, and checks the invariants after each step. It runs the real core.Core and simulates only its environment.
//
// # Actions
//
// From the first state, it tries every order of these actions:
//
//   - Any message that was ever sent arrives, at any time and any number of times, or never. So loss, delay, repetition
//     and reordering have no bound.
//   - The timers of a node expire, whatever it has received, until Config.MaxTerm is reached.
//   - A write becomes durable, alone or with the next ones. A node crashes, loses the other writes and restarts
//     (Config.Crashes), or restarts with an empty disk (Config.Wipes).
//   - A leader changes the membership (Config.Changes), or transfers leadership (Config.Transfers).
//   - With Config.Timed, true time passes in steps. Between two steps a node may read its clocks or not, so it may be
//     paused for the whole run. With Timed.Refused, the leader's host refuses a connection of any follower.
//
// # Invariants
//
//	I1   no two nodes win one term, and no node wins it twice
//	I2   for each incarnation: the term never falls, one vote a term, also across restarts
//	I4   the report in a vote is read when the vote is durable
//	I5   a winner has such reports from a majority of the voters of its own configuration
//	I11  a version identifies one configuration, which differs from the previous one by at most one voter; an
//	     incarnation never acknowledges an older one than before
//	R14  a leader replaces a configuration only when a majority of its voters has acknowledged it in that term
//	R9   leadership is not resumed in a term
//	I15  no two leases are valid at one instant (with Config.Timed)
//
// A panic or an alarm of the core is a violation as well.
//
// # Why it is exhaustive
//
// The core is deterministic, and its fingerprint determines its future. So each state of a single node is stored once,
// each of its transitions is computed once, and a state of the cluster is a few numbers. The state of a node contains
// all messages that it has sent, so messages in flight need no place of their own.
//
// # Simplifications
//
// These reduce the number of states. The first four allow more than can really happen, so they hide no violation.
//
//   - Without Config.Timed, time is free: whenever something happens to a node that does not lead, its timers have
//     expired and it is not sticky. The invariants that are checked there do not depend on clocks. A leader's clock
//     stops until it gives up, or a vote request with a higher term arrives.
//   - Without Config.PreVotes every pre-vote is granted. A pre-vote raises no term, so a refusal only prevents a
//     campaign.
//   - A node sends its term to all others, with and without its configuration, as soon as both are durable. That
//     replaces all messages that have no other content. An HBAck is sent only if a change of membership may wait for
//     it, and always answers the newest heartbeat.
//   - A restart does not raise the boot number, so the messages of earlier runs count.
//   - The writes of a node that cannot crash any more are durable at once. For the others a slow disk is like a slow
//     message.
//   - States that differ only in the names of nodes are explored once. The rules treat all ids alike, except for
//     pre-votes and the bootstrap, where smaller ids go first. This is off with those, and where the bounds name a
//     node. TestSymmetry checks that a run without it reaches the same states.
//
// # Limits
//
// A violation that needs more than the bounds is not found: few nodes, and two or three terms. Result.Complete reports
// whether everything within the bounds was reached. Timed runs move all clocks in steps and at fixed rates, and stop
// where no two leases can be valid any more. All of Configs are complete. Those of Deep may be cut. Automatic changes
// of the membership (R16, R17, R26) and exit notices are tested by the random runs of raftifytest. Liveness is not
// explored.
package explore
