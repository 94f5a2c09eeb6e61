// Package checker checks whether a cluster upheld its guarantees during a demo, a simulation or a chaos run. It does
// not trust the nodes, and it checks the same history with several independent methods. The last two methods are
// implemented in package histories:
//
//	input                                          check                                                    invariants
//	the chain of every node, fetched over HTTP     one hash and one valid signature for each height         I8, I10
//	the chain, re-executed from genesis            state roots, and balances against a reference ledger     I17
//	the clients' receipts and the chain            each acknowledged payment is in the chain exactly once   I16
//	the oldest receipts, fetched from every node   they equal the receipts that the clients received        I22
//	the history, in chain order                    the order agrees with real time, reads included          I13
//	the history alone, group by group (porcupine)  linearizability                                          I13, I16
//	the nodes' traces                              the protocol invariants                                  I1 to I17
//
// CheckOrder takes the order of operations from the chain. It is exact and runs in O(n log n) time. CheckLinearizable
// ignores blocks and heights, so it also catches errors in the assumptions that the other checks make. Its running
// time can grow exponentially, so it has a time limit, and reports when it hits that limit.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package checker
