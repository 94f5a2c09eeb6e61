// Package demo implements `baton demo`. It starts a cluster of processes, sends payments between many accounts through
// all nodes, and kills the leader several times. At the end it verifies over HTTP, and with the clients' receipts, that
// nothing was lost.
//
// # Measurements
//
// The figure of a failover is the longest time that any client waited for one payment. The pause of an upgrade is the
// longest time between two acknowledgements of any clients.
//
// # Audit
//
// The payments come from package load, and package judge audits them, as in simulations and chaos runs. The audit
// fetches all blocks and accounts of all nodes. It trusts only the genesis file and the clients' records.
//
// # Processes
//
// Each child has its own process group, so that Ctrl-C on the terminal reaches only the parent. On Linux the children
// die with the parent. If a child exits unexpectedly, the demo ends with the last lines of the child's log.
package demo
