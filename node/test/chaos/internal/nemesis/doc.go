// Package nemesis injects faults into a cluster, in an order determined by a seed. It heals each fault and waits for
// the cluster to recover before it continues.
//
// # Kinds
//
// A [Kind] has a name, a class (network, process, disk, clock or members) and a function that injects the fault. That
// function returns an [Active], which can heal the fault. Several faults can affect the same link, and healing one
// leaves the others in effect. A node that is the victim of a fault is not chosen for another fault until the first is
// healed.
//
// # Plan
//
//	all kinds in random order --> inject --> hold --> heal --> wait for recovery --> next kind
//	                                            \__ sometimes a second fault at the same time
//
// A fault is held until the cluster has met the kind's [Expectation]. Two overlapping faults must leave clients served
// if both only cut links or stop processes, and a majority remains connected.
//
// A run injects every kind in its plan at least once. If it cannot, the run fails, because it would otherwise claim
// coverage that it does not have.
package nemesis
