// Package judge checks whether the cluster kept its promise during a demo, a simulation or a chaos run. It does not
// trust the nodes, and it checks the same history with several independent methods. The last two are in package
// histories:
//
//	input                                          check                                                    invariants
//	the chain of every node, fetched over HTTP     one hash and one valid signature for each height         I8, I10
//	the chain, executed again from genesis         state roots, and balances against a ledger of integers   I17
//	the receipts of the clients and the chain      each acknowledged payment is in the chain exactly once   I16
//	the history, in the order of the chain         the order agrees with real time, reads included          I13
//	the history alone, group by group (porcupine)  linearizability                                          I13, I16
//	the traces of the nodes                        the invariants of the protocol                           I1 to I17
//
// CheckOrder takes the order of operations from the chain. It is exact and needs O(n log n) time. CheckLinearizable
// does not use blocks or heights, so it also finds errors in the assumptions of the other checks. Its time can grow
// exponentially, so it has a time limit and reports when it reached the limit.
package judge
