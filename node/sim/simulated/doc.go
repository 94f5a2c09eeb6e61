// Package simulated is a machine in memory for nodes in a bubble of testing/synctest: a network, disks and clocks, all
// with faults. A test passes them to a node as its node.Machine. Virtual time stops while a goroutine waits for
// a mutex, so no mutex of this package is held while time passes.
package simulated
