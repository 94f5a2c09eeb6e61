// Package load is the traffic of a demo, a simulation or a chaos run. Many clients send payments and read accounts
// through all nodes. The package records each operation and its answer, and package judge checks this history.
//
// # Accounts
//
// The accounts form groups, and payments stay inside a group. This makes the groups independent, so that a history can
// be checked group by group. Each account has one writer, which sends one transaction at a time. The writer sends the
// same bytes again, to any node, until the outcome is final. So at the end every outcome is known. Each reader uses one
// node, so that all nodes answer linearizable reads.
//
// # Times
//
// Op.Call is taken before the first byte of the request is sent, Op.Return after the last answer is read. Both count
// from the start of the load on this process's monotonic clock.
package load
