// Package load generates the client traffic for a demo, a simulation or a chaos run. Many clients send payments and
// read accounts through all nodes. The package records each operation and its response, and package checker checks the
// resulting history.
//
// # Accounts
//
// Accounts are divided into groups, and payments stay within a group. The groups are therefore independent, and a
// history can be checked group by group. Each account has one writer, which sends one transaction at a time. The
// writer resends the same bytes, to any node, until the outcome is final, so every outcome is known by the end of the
// run. Each reader is pinned to one node, so that linearizable reads are exercised on all nodes.
//
// # Times
//
// Op.Call is recorded before the first byte of the request is sent, and Op.Return after the last response is read.
// Both are measured from the start of the load, on this process's monotonic clock.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package load
