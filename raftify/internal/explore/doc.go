// Package explore is a model checker for the election. It tries everything that can happen to a few nodes within given
// bounds, and checks the invariants after each step. It runs the real core.Core and simulates only its environment.
//
// # Actions
//
// Starting from the initial state, it tries every interleaving of these actions:
//
//   - Any message that was ever sent can arrive at any time, any number of times, or never. Loss, delay, duplication
//     and reordering are therefore unbounded.
//   - A node's timers can expire, regardless of what it has received, until Config.MaxTerm is reached.
//   - A write becomes durable, alone or together with later writes. A node crashes, loses its remaining writes and
//     restarts (Config.Crashes), or restarts with an empty disk (Config.Wipes).
//   - A leader changes the membership (Config.Changes), or transfers leadership (Config.Transfers).
//   - With Config.Timed, true time advances in steps. Between two steps a node may or may not read its clocks, so it
//     can be paused for the whole run. With Timed.Refused, the leader's host can refuse a connection from any
//     follower.
//
// # Invariants
//
//	I1   no two nodes win the same term, and no node wins a term twice
//	I2   an incarnation's term never decreases, and it casts one vote per term, even across restarts
//	I4   the report attached to a vote is read only after the vote is durable
//	I5   the winner has such reports from a majority of the voters in its own configuration
//	I11  a version identifies one configuration, which differs from its predecessor by at most one voter; an
//	     incarnation never acknowledges a configuration older than one that it has acknowledged before
//	R14  a leader replaces a configuration only after a majority of its voters has acknowledged it in that term
//	R9   a leader that has stepped down does not lead the same term again
//	I15  no two leases are valid at the same instant (with Config.Timed)
//
// A panic or an alarm in the core also counts as a violation.
//
// # Why an exhaustive search is feasible
//
// The core is deterministic, and its fingerprint determines all of its future behaviour. Each state of a single node
// is therefore stored once, each of its transitions is computed once, and a cluster state is just a few indexes. A
// node's state includes all messages that it has sent, so in-flight messages need not be stored separately.
//
// # Simplifications
//
// These simplifications reduce the number of states. The first four allow more behaviours than are really possible, so
// they cannot hide a violation.
//
//   - Without Config.Timed, time is unconstrained: whenever something happens to a node that is not the leader, its
//     timers have already expired and it is willing to grant votes. The invariants checked in this mode do not depend
//     on clocks. A leader's clock stands still until it steps down or receives a vote request with a higher term.
//   - Without Config.PreVotes, every pre-vote is granted. A pre-vote does not increase any term, so rejecting it can
//     only prevent a campaign.
//   - A node sends its term to all other nodes, both with and without its configuration, as soon as they are durable.
//     This replaces all messages that carry no other information. An HBAck is sent only if a membership change could
//     be waiting for it, and always acknowledges the latest heartbeat.
//   - A restart does not increment the boot number, so messages from before the restart are still accepted.
//   - Once a node can no longer crash, its writes become durable immediately. To the other nodes, a slow disk is
//     indistinguishable from a slow message.
//   - States that differ only by a permutation of node ids are explored once. The rules treat all ids alike, except in
//     pre-votes and the bootstrap, where lower ids go first. Symmetry reduction is disabled for those, and for any
//     node that the bounds single out. TestSymmetry checks that a search without it reaches the same states.
//
// # Limits
//
// The search cannot find a violation that lies outside its bounds, which allow only a few nodes and two or three
// terms. Result.Complete reports whether every state within the bounds was reached. Timed searches advance all clocks
// in steps and at fixed rates, and stop once two leases can no longer overlap. All searches in Configs run to
// completion, while those in Deep may hit the state limit. Automatic membership changes (R16, R17, R26) and exit
// notices are covered by the random simulations in raftifytest instead. Liveness is not checked.
package explore
