// Package operator has the procedures with which an operator inspects and changes a cluster.
//
//	cmd/cli/command ──> Node ──> admin socket ──> the running node ──> the other members
//	                      └────> peer link, with the node's key, if that node is stopped
//
// [Binary] is the program on this machine. It opens the files of a node, and checks them against the code that it has.
// [Node] is the node of one config file. Each of its procedures first asks the cluster whether the step is safe, then
// makes the change, and then waits for its effect. [Trust] verifies the blocks and proofs that nodes send.
//
// The procedures return values and never print. Their errors are written for the operator: they name the next step,
// which may be a command or a flag of package cmd/cli/command.
package operator
