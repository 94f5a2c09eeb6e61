// Package simulated provides in-memory networks, disks and clocks with fault injection, for nodes that run inside a
// testing/synctest bubble. A test passes them to a node as its fullnode.Machine.
//
// Virtual time does not advance while a goroutine waits for a mutex, so this package never holds a mutex while it
// waits for time to pass.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package simulated
