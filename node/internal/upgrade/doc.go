// Package upgrade switches a chain to another version of its application. internals/execution.md states the rules.
//
//   - [Coordinator] proposes, cancels and rehearses an upgrade, and decides when the voters are ready for it.
//   - [Proposer] proposes the version that is set in upgrade.to.
//   - [Watcher] derives the API's upgrade events from the final states.
//
// The package persists nothing, because a proposal is part of the chain's state. Package execution runs the trial
// migrations, and builds the two blocks of the switch.
package upgrade
