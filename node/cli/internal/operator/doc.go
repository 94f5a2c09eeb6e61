// Package operator implements the procedures that operators use to inspect and change a cluster.
//
//	command ──> Node ──> admin socket ──> the running node ──> the other members
//	             └────> peer link, with the node's key, if that node is stopped
//
// [Binary] represents the executable on this machine. It loads a node's files and checks them against the application
// versions and modules that it contains. [Node] represents the node that one config file describes. Each of its
// procedures first asks the cluster whether the step is safe, then makes the change, and then waits for it to take
// effect. [Trust] verifies the blocks and proofs that nodes return.
//
// The procedures return values and never print. Their errors are written for the operator and suggest the next step,
// which may be one of baton's commands or flags.
package operator
